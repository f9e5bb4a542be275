// Package bus is the client of Penstock's bus for every program that is not
// the engine: services that publish deployment events, bots that follow
// notifications and approve, the command line, and workers.
//
//	conn, err := bus.Connect(ctx, credential)   // using a credential file
//	err = conn.Publish(ctx, event)              // durable when it returns nil
//	err = conn.Follow(ctx, options, fn)         // live; catches up after a reconnect
//	answer, err := conn.Request(ctx, verb, request, &result)
//
// A request is retried with the same ID until the engine responds or ctx is done;
// every mutating request carries an ID for this purpose. All NATS details stay in this
// package. It never creates streams or consumers.
package bus
