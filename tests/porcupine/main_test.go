package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func judge(t *testing.T, text string, timeout time.Duration) error {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "history.json"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	_, _, err := judgeDirectory(dir, timeout)
	return err
}

func expect(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %q", err, text)
	}
}

// crowd returns a history with forty calls of one pattern, and a last call.
func crowd(model, pattern, last string) string {
	calls := ""
	for number := range 40 {
		calls += fmt.Sprintf(pattern, number) + ","
	}
	return fmt.Sprintf(`{"model": %q, "keys": [{"key": 1, "calls": [%s]}]}`, model, calls+last)
}

// The tests of the kit check that it writes these files.
func TestAcceptsLinearizableHistories(t *testing.T) {
	if files, answered, err := judgeDirectory("testdata", time.Minute); files != 2 || answered != 8 || err != nil {
		t.Error(files, answered, err)
	}
}

func TestRejectsBadHistories(t *testing.T) {
	const illegal = `key "x" is not linearizable`
	for _, c := range []struct{ name, file, old, new, want string }{
		{"stale read", "list", `[7, 9]`, `[]`, illegal},
		{"wrong order", "list", `[7, 9]`, `[9, 7]`, illegal},
		{"executed twice", "list", `[7, 9]`, `[7, 9, 9]`, illegal},
		{"wrong length", "list", `"length": 4`, `"length": 5`, illegal},
		{"append seen before its call", "list", `"begin": 30`, `"begin": 46`, illegal},
		{"lost write", "register", `"value", "value": 7`, `"value"`, illegal},
		{"lost delete", "register", `"value"}`, `"value", "value": 8}`, illegal},
		{"swap of another value", "register", `"cas", "value"`, `"cas", "from": 1, "value"`, illegal},
		{"missed swap", "register", `"from": 7`, `"from": 8`, illegal},
		{"write seen before its call", "register", `"begin": 20`, `"begin": 46`, illegal},
		{"unknown model", "list", `list-append`, `queue`, "unknown model"},
		{"unknown field", "list", `"calls"`, `"events"`, "invalid history"},
		{"truncated file", "list", `]}]}`, ``, "invalid history"},
		{"two histories", "list", `]}]}`, `]}]} {}`, "invalid history"},
		{"end before start", "list", `"end": 15`, `"end": 5`, "invalid call"},
	} {
		t.Run(c.name, func(t *testing.T) {
			text, err := os.ReadFile("testdata/" + c.file + ".json")
			if err != nil {
				t.Fatal(err)
			}
			expect(t, judge(t, strings.Replace(string(text), c.old, c.new, 1), time.Minute), c.want)
		})
	}
}

func TestNoCallsAreNoPass(t *testing.T) {
	_, _, err := judgeDirectory(t.TempDir(), time.Minute)
	expect(t, err, "no history")
	_, _, err = judgeDirectory(filepath.Join(t.TempDir(), "missing"), time.Minute)
	expect(t, err, "missing")
	expect(t, judge(t, `{"model": "register", "keys": []}`, time.Minute), "no history")
}

func TestTimeoutIsNoPass(t *testing.T) {
	write := `{"end": 1, "input": {"kind": "write", "value": %d}, "output": {"kind": "done"}}`
	read := `{"begin": 2, "end": 3, "input": {"kind": "read"}, "output": {"kind": "value"}}`
	expect(t, judge(t, crowd("register", write, read), 10*time.Millisecond), "undecided")
}

func TestDecidesDespiteManyUnansweredCalls(t *testing.T) {
	read := `{"begin": 2, "end": 3, "input": {"kind": "read"}, "output": `
	for _, text := range []string{
		crowd("register", `{"input": {"kind": "write", "value": %d}}`, read+`{"kind": "value"}}`),
		crowd("list-append", `{"input": {"kind": "append", "value": %d}}`, read+`{"kind": "list", "list": [30, 2]}}`),
	} {
		if err := judge(t, text, 10*time.Second); err != nil {
			t.Error(err)
		}
	}
}
