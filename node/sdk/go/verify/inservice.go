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

// inServiceAnswers holds what an issuer has answered at /in-service. A stand-in can issue a token for any user of the
// region, so only the home region's absence makes its tokens acceptable.
type inServiceAnswers struct {
	mu sync.RWMutex
	// The times of the last answer and of the last absence, or 0.
	answered, away int64
	isInService    bool
}

func (a *inServiceAnswers) takeAnswer(isInService bool, now int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !isInService {
		a.away = now
	}
	a.isInService = isInService
	a.answered = now
}

// An inServiceAnswer is the last answer of an issuer. Neither serves nor isAway is true before the first one.
type inServiceAnswer struct {
	serves, isAway bool
	// isRecent is false if the answer was already old when the request began.
	isRecent bool
}

func (a *inServiceAnswers) last(at moment) inServiceAnswer {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return inServiceAnswer{
		serves:   a.isInService,
		isAway:   a.answered != 0 && !a.isInService,
		isRecent: at.began-answerSeconds < a.answered && a.answered < at.now+answerSeconds,
	}
}

// judge reports whether the region was out of service when a token began, not long ago, and whether the region should
// be asked again.
func (a *inServiceAnswers) judge(begins, now int64) (admits, isOld bool) {
	a.mu.RLock()
	defer a.mu.RUnlock()
	admits = a.away != 0 && min(begins, now) <= a.away+issuedSeconds && distance(now, a.away) < returnSeconds
	return admits, a.answered == 0 || distance(now, a.answered) >= answerSeconds
}

func distance(a, b int64) int64 { return max(a-b, b-a) }
