package janitor

// SetDutyCycle sets the fraction of time that may be spent removing records.
func (r *Records) Share(share float64) { r.dutyCycle = share }
