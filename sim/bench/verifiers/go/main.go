// Command verifiers compares the time for a token of our verifiers with that of go-oidc and of Spring's decoder.
// node/docs/internals/benchmarks.md describes the method.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"runtime"
	"text/tabwriter"
	"time"
)

// ratioMax is the target for tokens that a verifier has not seen.
const ratioMax = 1.2

// RS256 comes first. The JVM verifies far more of these tokens in a warm-up, and so compiles the code that both
// algorithms share.
var algorithms = []string{"RS256", "ES256"}

type options struct {
	rounds, batch int
	warmUp        time.Duration
	jar, commit   string
}

type report struct {
	Bench         string            `json:"bench"`
	Rounds        int               `json:"rounds"`
	Batch         int               `json:"batch"`
	WarmUpSeconds float64           `json:"warm_up_s"`
	Cores         int               `json:"cores"`
	RatioMax      float64           `json:"ratio_max"`
	TargetMet     bool              `json:"target_met"`
	Rows          []row             `json:"rows"`
	Versions      map[string]string `json:"versions"`
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("bench-verifiers: ")
	var o options
	flag.IntVar(&o.rounds, "rounds", 61, "rounds of each comparison")
	flag.IntVar(&o.batch, "batch", 200, "tokens for each verifier in a round")
	flag.DurationVar(&o.warmUp, "warm-up", 10*time.Second, "least warm-up for a language and an algorithm; 0 is one batch")
	flag.StringVar(&o.jar, "jar", "", "the program of sim/bench/verifiers/java; make sets it")
	flag.StringVar(&o.commit, "commit", "", "the libraries' commit, for the report; make sets it")
	flag.Parse()
	result, err := run(o)
	if err == nil {
		err = result.print()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(o options) (*report, error) {
	switch {
	case flag.NArg() > 0:
		return nil, fmt.Errorf("%q is no option: see ARGS=--help", flag.Arg(0))
	case o.rounds < 1 || o.batch < 1 || o.rounds*o.batch > listSize/4:
		return nil, fmt.Errorf("%d rounds of %d tokens: expected 1 to %d tokens in all", o.rounds, o.batch, listSize/4)
	case o.jar == "":
		return nil, errors.New("--jar is missing: run `make bench-verifiers`")
	}
	region := startRegion()
	defer region.server.Close()
	log.Print("signing tokens")
	workloads := map[string]workload{}
	for _, algorithm := range algorithms {
		workloads[algorithm] = newWorkload(region, algorithm, o)
	}

	result := &report{
		Bench:         "verifiers",
		Rounds:        o.rounds,
		Batch:         o.batch,
		WarmUpSeconds: o.warmUp.Seconds(),
		Cores:         runtime.NumCPU(),
		RatioMax:      ratioMax,
		TargetMet:     true,
		Versions:      map[string]string{"exequatur": o.commit},
	}
	measure := func(start func(string, options) (*pair, error)) error {
		verifiers, err := start(region.server.URL, o)
		if err != nil {
			return err
		}
		defer verifiers.stop()
		maps.Copy(result.Versions, verifiers.versions)
		for _, algorithm := range algorithms {
			log.Printf("%s with %s", verifiers.language, algorithm)
			rows, err := compare(verifiers, workloads[algorithm], region, o)
			if err != nil {
				return fmt.Errorf("%s with %s: %w", verifiers.language, algorithm, err)
			}
			result.Rows = append(result.Rows, rows...)
		}
		return nil
	}
	if err := measure(startGo); err != nil {
		return nil, err
	}
	if err := measure(startJava); err != nil {
		return nil, err
	}
	for _, row := range result.Rows {
		result.TargetMet = result.TargetMet && !row.missesTarget()
	}
	return result, nil
}

func (r *report) print() error {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "language\talgorithm\ttokens\tours, µs\ttheirs, µs\tratio\tits quartiles\tof the sums")
	for _, row := range r.Rows {
		remark := ""
		if row.missesTarget() {
			remark = fmt.Sprintf("  misses the target of %v", ratioMax)
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%.1f\t%.1f\t%.3f\t%.3f to %.3f\t%.3f%s\n", row.Language, row.Algorithm, row.Tokens,
			row.Ours.Median, row.Theirs.Median, row.Ratio.Median, row.Ratio.P25, row.Ratio.P75, row.RatioOfSums, remark)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(r)
}
