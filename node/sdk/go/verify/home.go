package verify

import "sync"

const (
	// An answer of /in-service is used for this long.
	answerSeconds = 2
	// A stand-in's token may be issued this long after the home region was last found out of service.
	issuedSeconds = 5
	// Such a token is accepted for this long, also if the region has returned: the default lifetime of a token.
	returnSeconds = 300
)

// homeStatus holds what the home region has answered at /in-service. A stand-in can issue a token for any user of the
// region, so only the home region's absence makes its tokens acceptable.
type homeStatus struct {
	mu sync.RWMutex
	// The times of the last answer and of the last absence, or 0.
	answered, away int64
}

func (h *homeStatus) takeAnswer(isInService bool, now int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !isInService {
		h.away = now
	}
	h.answered = now
}

// judge reports whether the region was out of service when a token began, not long ago, and whether the region should
// be asked again.
func (h *homeStatus) judge(begins, now int64) (admits, isOld bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	admits = h.away != 0 && min(begins, now) <= h.away+issuedSeconds && distance(now, h.away) < returnSeconds
	return admits, h.answered == 0 || distance(now, h.answered) >= answerSeconds
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
