// Porcupine checks the histories in a directory for linearizability, independently of the test
// kit's own checker. History::save of kontiki-testkit writes the files.
//
//	go run -C tests/porcupine . [-timeout 1m] /absolute/directory
//
// It exits with 0 only if it has proved every *.json file linearizable, and has seen an answered call.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

type history struct {
	Model string
	Keys  []struct {
		Key   value
		Calls []call
	}
}

type call struct {
	Client uint64
	Begin  int64
	End    *int64 // Nil without an answer, like Output.
	Input  input
	Output *output
}

type input struct {
	Kind        string
	Value, From value
}

type output struct {
	Kind   string
	Value  value
	Length int
	List   []value
}

// A value is any JSON, compared as text. It is empty if its field is absent.
type value string

func (v *value) UnmarshalJSON(text []byte) error {
	*v = value(text)
	return nil
}

func main() {
	timeout := flag.Duration("timeout", time.Minute, "the time limit for each key")
	flag.Parse()
	if flag.NArg() != 1 || *timeout <= 0 {
		fmt.Fprintln(os.Stderr, "usage: porcupine [-timeout 1m] DIRECTORY")
		os.Exit(2)
	}
	files, answered, err := judgeDirectory(flag.Arg(0), *timeout)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Printf("linearizable: %d histories, %d answered calls\n", files, answered)
}

func judgeDirectory(dir string, timeout time.Duration) (files, answered int, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if path := filepath.Join(dir, entry.Name()); filepath.Ext(path) == ".json" {
			count, failure := judgeFile(path, timeout)
			if failure != nil {
				err = errors.Join(err, fmt.Errorf("%s: %w", path, failure))
			}
			files++
			answered += count
		}
	}
	if err == nil && answered == 0 {
		err = fmt.Errorf("%s has no history with an answered call", dir)
	}
	return files, answered, err
}

func judgeFile(path string, timeout time.Duration) (answered int, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	var file history
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&file); err != nil {
		return 0, fmt.Errorf("invalid history: %w", err)
	}
	if decoder.More() {
		return 0, errors.New("invalid history: text follows its end")
	}
	model, known := models[file.Model]
	if !known {
		return 0, fmt.Errorf("unknown model %q", file.Model)
	}
	for _, key := range file.Keys {
		for _, c := range key.Calls {
			if (c.End == nil) != (c.Output == nil) || c.End != nil && *c.End < c.Begin {
				return 0, fmt.Errorf("invalid call of client %d at %d", c.Client, c.Begin)
			}
			if c.End != nil {
				answered++
			}
		}
		calls := operations(model.narrow(key.Calls))
		switch porcupine.CheckOperationsTimeout(model.Model, calls, timeout) {
		case porcupine.Ok:
		case porcupine.Illegal:
			return 0, fmt.Errorf("key %s is not linearizable", key.Key)
		default:
			return 0, fmt.Errorf("key %s is undecided after %s; raise -timeout", key.Key, timeout)
		}
	}
	return answered, nil
}

// operations lets a call without an answer end after all others, so it may take effect at any time.
func operations(calls []call) (all []porcupine.Operation) {
	for _, c := range calls {
		end := int64(math.MaxInt64)
		if c.End != nil {
			end = *c.End
		}
		all = append(all, porcupine.Operation{Input: c.Input, Call: c.Begin, Output: c.Output, Return: end})
	}
	return all
}
