package janitor

// SetDutyCycle sets the fraction of time that may be spent removing records.
func (r *Records) SetDutyCycle(share float64) { r.dutyCycle = share }
