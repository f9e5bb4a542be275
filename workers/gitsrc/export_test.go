package gitsrc

// CheckRepository lets tests validate addresses without connecting to them.
var CheckRepository = checkRepository
