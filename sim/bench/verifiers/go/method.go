package main

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// warmUpTokens exceeds the 4,096 tokens that our verifiers remember. So a warm-up runs the code for new tokens, and
// leaves the cache full: each measured token also pays for an eviction.
const warmUpTokens = 5000

// A workload has the tokens of one algorithm. No token is in it twice.
type workload struct {
	algorithm        string
	warmUp, unseen   []string
	repeated, forged string
}

func newWorkload(region *region, algorithm string, o options) workload {
	count := warmUpTokens
	if o.warmUp <= 0 {
		count = o.batch
	}
	others := region.issue(algorithm, 3)
	signed := others[1][:strings.LastIndexByte(others[1], '.')]
	otherSignature := others[2][strings.LastIndexByte(others[2], '.'):]
	return workload{
		algorithm: algorithm,
		warmUp:    region.issue(algorithm, count),
		unseen:    region.issue(algorithm, o.rounds*o.batch),
		repeated:  others[0],
		forged:    signed + otherSignature,
	}
}

// A row is the result of one comparison.
type row struct {
	Language  string `json:"language"`
	Algorithm string `json:"algorithm"`
	// Tokens is "new" or "repeated".
	Tokens     string `json:"tokens"`
	TokenBytes int    `json:"token_bytes"`
	// Ratio is our time over theirs, in each round.
	Ratio spread `json:"ratio"`
	// RatioOfSums includes what is too rare to move a median, such as a collection of garbage.
	RatioOfSums float64 `json:"ratio_of_sums"`
	Ours        spread  `json:"ours_us"`
	Theirs      spread  `json:"theirs_us"`
	// Fetches counts both verifiers' requests to the region during the rounds.
	Fetches int64 `json:"fetches"`
}

func (r row) missesTarget() bool { return r.Tokens == "new" && r.Ratio.Median > ratioMax }

// compare returns the rows for new tokens and for a repeated one.
func compare(verifiers *pair, work workload, region *region, o options) ([]row, error) {
	if err := warmUp(verifiers, work, o); err != nil {
		return nil, err
	}
	measure := func(name string, batches [][]string) (row, error) {
		fetchesBefore := region.fetches.Load()
		var ours, theirs, ratios []float64
		for round, batch := range batches {
			our, their, err := verifiers.timeBoth(batch, round%2 == 0)
			if err != nil {
				return row{}, err
			}
			ours = append(ours, our)
			theirs = append(theirs, their)
			ratios = append(ratios, our/their)
		}
		return row{
			Language:    verifiers.language,
			Algorithm:   work.algorithm,
			Tokens:      name,
			TokenBytes:  len(work.repeated),
			Ratio:       spreadOf(ratios),
			RatioOfSums: rounded(sum(ours) / sum(theirs)),
			Ours:        spreadOf(ours),
			Theirs:      spreadOf(theirs),
			Fetches:     region.fetches.Load() - fetchesBefore,
		}, nil
	}
	unseen, err := measure("new", slices.Collect(slices.Chunk(work.unseen, o.batch)))
	if err != nil {
		return nil, err
	}
	// The new tokens have evicted the repeated one.
	same := slices.Repeat([]string{work.repeated}, o.batch)
	if _, _, err := verifiers.timeBoth(same, true); err != nil {
		return nil, err
	}
	repeated, err := measure("repeated", slices.Repeat([][]string{same}, o.rounds))
	return []row{unseen, repeated}, err
}

// warmUp lets both verifiers fetch their documents, and run all code that is measured later.
func warmUp(verifiers *pair, work workload, o options) error {
	start := time.Now()
	if _, _, err := verifiers.timeBoth([]string{work.repeated}, true); err != nil {
		return err
	}
	// A verifier that skips the signature would be fast. An exception can make the JVM discard compiled code, so this
	// check comes early.
	for name, verifier := range map[string]timer{"our": verifiers.ours, "the other": verifiers.theirs} {
		if _, err := verifier([]string{work.forged}); !errors.Is(err, errRefused) {
			return fmt.Errorf("%s verifier does not refuse a token with a wrong signature; its error is %v", name, err)
		}
	}
	for isWarm := false; !isWarm; isWarm = time.Since(start) >= o.warmUp {
		for batch := range slices.Chunk(work.warmUp, o.batch) {
			withRepeated := slices.Concat(batch, slices.Repeat([]string{work.repeated}, 1+len(batch)/10))
			if _, _, err := verifiers.timeBoth(withRepeated, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// timeBoth returns the microseconds for a token of each verifier.
func (p *pair) timeBoth(tokens []string, isOursFirst bool) (ours, theirs float64, err error) {
	turns := []struct {
		name     string
		verifier timer
		result   *float64
	}{{"our", p.ours, &ours}, {"the other", p.theirs, &theirs}}
	if !isOursFirst {
		slices.Reverse(turns)
	}
	for _, turn := range turns {
		taken, err := turn.verifier(tokens)
		if err != nil {
			return 0, 0, fmt.Errorf("%s verifier: %w", turn.name, err)
		}
		*turn.result = taken.Seconds() * 1e6 / float64(len(tokens))
	}
	return ours, theirs, nil
}

// A spread summarises the values of all rounds.
type spread struct {
	Min    float64 `json:"min"`
	P25    float64 `json:"p25"`
	Median float64 `json:"median"`
	P75    float64 `json:"p75"`
	Max    float64 `json:"max"`
}

func spreadOf(values []float64) spread {
	sorted := slices.Sorted(slices.Values(values))
	quantile := func(share float64) float64 {
		position := share * float64(len(sorted)-1)
		below := sorted[int(position)]
		above := sorted[int(math.Ceil(position))]
		return rounded(below + (above-below)*(position-math.Floor(position)))
	}
	return spread{Min: quantile(0), P25: quantile(0.25), Median: quantile(0.5), P75: quantile(0.75), Max: quantile(1)}
}

func sum(values []float64) (total float64) {
	for _, value := range values {
		total += value
	}
	return total
}

func rounded(value float64) float64 { return math.Round(value*1e4) / 1e4 }
