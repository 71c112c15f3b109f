package enroll

import (
	"errors"
	"time"
)

// Bounds of the waiting list. Anybody who reaches the leader can fill it, so each has a limit and a reason.
const (
	// MaxRows is the limit of waiting rows. It exceeds the hosts of a /24, so on such a LAN every address gets a row.
	MaxRows = 256
	// MaxRejected is how many rejected rows stay listed. They do not count against MaxRows.
	MaxRejected = 64
	// DefaultPerSource is how many undecided rows one source network may hold where the setting says nothing.
	DefaultPerSource = 4
	// UnheardFor: an undecided row that was not heard for this long goes.
	UnheardFor = 10 * time.Minute
	// DecidedFor is how long a decided row stays.
	DecidedFor = time.Hour
	// RepeatEvery is how often the signed pending answer is repeated on an open stream; each counts for the joiner's ten
	// minutes.
	RepeatEvery = time.Minute
	// MaxWindow is the longest auto-approve window: a day, on which many machines join.
	MaxWindow = 24 * time.Hour
	// MaxRedirects is how many redirects are followed in one ask.
	MaxRedirects = 2
	// MaxSigners bounds the keys whose answer one ask takes.
	MaxSigners = 16
	// MaxName bounds a name in bytes: a host name is at most 253.
	MaxName = 255
	// MaxPlatform, MaxVersion and MaxEndpoint bound what else a row shows, in bytes: what the fleet's state takes, so that
	// nobody waits whose approval it would refuse.
	MaxPlatform = 64
	MaxVersion  = 64
	MaxEndpoint = 253 + 2 + 6 // a DNS name, brackets, and a port
	// ipv6Network is the prefix that counts as one source: the holder of a /64 has all its addresses.
	ipv6Network = 64
)

// Sentinels of this package.
var (
	ErrNoRow        = errors.New("there is no join request with that id")
	ErrOtherKey     = errors.New("the key does not match the join request")
	ErrAmbiguous    = errors.New("several join requests have that id; choose one with ID@KEY")
	ErrDecided      = errors.New("that machine is already approved")
	ErrWindowText   = errors.New("auto-approve needs a duration such as 15m, or off")
	ErrWindowZero   = errors.New("auto-approve needs a duration above 0, or off")
	ErrWindowLong   = errors.New("auto-approve can last at most 24h")
	ErrSigner       = errors.New("the answer is signed with an unknown key")
	ErrSignature    = errors.New("the answer's signature is invalid")
	ErrShape        = errors.New("the answer has unexpected fields")
	ErrRedirects    = errors.New("the join request was redirected more than twice")
	ErrRedirectTo   = errors.New("the join request was redirected to an invalid address")
	ErrRoster       = errors.New("the approval has an invalid list of voters")
	ErrRosterOther  = errors.New("the approval is for another fleet")
	ErrRosterMyself = errors.New("the approval is for another id or key")
)
