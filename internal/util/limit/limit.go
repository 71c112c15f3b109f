// Package limit says how often something may happen: retries after failures, requests of one sender, and log lines.
// Backoff and Bucket never read the clock, so deterministic packages may use them. Log does read the clock.
package limit

import "time"

// Backoff is a delay that doubles with each failure.
type Backoff struct {
	First, Max time.Duration
	// Jitter is how far Jittered moves a delay, so that machines do not retry together.
	// With 0.25, a delay of 8 s becomes 6 to 10 s.
	Jitter float64
}

// Delay returns the wait after a number of consecutive failures: First after one, and never more than Max.
func (b Backoff) Delay(failures int) time.Duration {
	delay := b.First
	for ; failures > 1 && delay < b.Max; failures-- {
		delay *= 2
	}

	return min(delay, b.Max)
}

// Jittered returns Delay, moved by up to b.Jitter, and never more than Max. random is in [0, 1).
func (b Backoff) Jittered(failures int, random float64) time.Duration {
	middle := float64(b.Delay(failures))
	low := middle * (1 - b.Jitter)
	high := min(middle*(1+b.Jitter), float64(b.Max))
	return time.Duration(low + random*(high-low))
}

// Rate describes a token bucket. The bucket holds at most Burst tokens. Every is the time that it takes to regain one.
type Rate struct {
	Burst int
	Every time.Duration
}

// Bucket is a token bucket. The zero value is full. It is not safe for concurrent use.
type Bucket struct {
	// fullAt is when the bucket will be full again. Each Take moves it one Rate.Every later. So if it is three times
	// Rate.Every ahead, three tokens are missing.
	fullAt time.Time
}

// Tokens returns how many tokens the bucket holds.
func (b Bucket) Tokens(now time.Time, rate Rate) int {
	if !b.fullAt.After(now) {
		return rate.Burst
	}
	missing := (b.fullAt.Sub(now) + rate.Every - 1) / rate.Every // rounded up
	return max(rate.Burst-int(missing), 0)
}

// Take removes one token, and reports whether there was one.
func (b *Bucket) Take(now time.Time, rate Rate) bool {
	if b.Tokens(now, rate) == 0 {
		return false
	}

	if b.fullAt.Before(now) {
		b.fullAt = now
	}
	b.fullAt = b.fullAt.Add(rate.Every)
	return true
}
