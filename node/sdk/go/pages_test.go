package sdk

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	goBlock = regexp.MustCompile("(?ms)^```go$(.*?)^```$")
	indent  = regexp.MustCompile(`(?m)^\t+`)
)

// The compiler checks the examples, and so through this test the code on the pages.
func TestPagesQuoteExamples(t *testing.T) {
	var examples strings.Builder
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Base(name) != "example_test.go" {
			return err
		}
		text, err := os.ReadFile(name)
		examples.Write(indent.ReplaceAll(text, nil))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range []string{"README.md", "CLIENTS.md"} {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		blocks := goBlock.FindAllStringSubmatch(string(text), -1)
		if len(blocks) == 0 {
			t.Errorf("%s has no block of Go", page)
		}
		for _, block := range blocks {
			if !strings.Contains(examples.String(), indent.ReplaceAllString(block[1], "")) {
				t.Errorf("no example_test.go has this block of %s: change both alike%s", page, block[1])
			}
		}
	}
}
