package main

import (
	"cmp"
	"slices"

	"github.com/anishathalye/porcupine"
)

type model struct {
	porcupine.Model
	// narrow chooses outcomes for calls without an answer, each of which would double the search.
	// Such a call may have any outcome, so a wrong choice cannot make a bad history pass.
	narrow func([]call) []call
}

var models = map[string]model{
	"list-append": {
		porcupine.Model{
			Init:  func() any { return []value{} },
			Step:  stepList,
			Equal: func(a, b any) bool { return slices.Equal(a.([]value), b.([]value)) },
		},
		narrowList,
	},
	"register": {
		porcupine.Model{Init: func() any { return value("") }, Step: stepRegister},
		narrowRegister,
	},
}

func stepList(state, request, response any) (bool, any) {
	list, in, out := state.([]value), request.(input), response.(*output)
	switch in.Kind {
	case "append":
		return out.Kind == "appended" && out.Length == len(list)+1, append(slices.Clip(list), in.Value)
	case "read":
		return out.Kind == "list" && slices.Equal(out.List, list), list
	}
	return false, list
}

func stepRegister(state, request, response any) (bool, any) {
	held, in, out := state.(value), request.(input), response.(*output)
	answers := func(kind string, shown value) bool {
		return out == nil || out.Kind == kind && out.Value == shown
	}
	switch {
	case in.Kind == "read":
		return answers("value", held), held
	case in.Kind == "delete":
		return answers("done", ""), value("")
	case in.Kind == "write", in.Kind == "cas" && in.From == held:
		return answers("done", ""), in.Value
	case in.Kind == "cas":
		return answers("kept", held), held
	}
	return false, held
}

// narrowList gives each position that no answered append has taken to the earliest unanswered
// append that fits it. The other unanswered calls never take effect.
func narrowList(calls []call) (kept []call) {
	var open []call
	var longest []value
	taken := map[int]bool{}
	length := 0
	for _, c := range calls {
		if c.Output != nil {
			kept = append(kept, c)
			taken[c.Output.Length] = true
			length = max(length, c.Output.Length, len(c.Output.List))
			if len(c.Output.List) > len(longest) {
				longest = c.Output.List
			}
		} else if c.Input.Kind == "append" {
			open = append(open, c)
		}
	}
	slices.SortFunc(open, func(a, b call) int { return cmp.Compare(a.Begin, b.Begin) })
	for position := 1; position <= length && len(open) > 0; position++ {
		fits := func(c call) bool { return position > len(longest) || c.Input.Value == longest[position-1] }
		if at := slices.IndexFunc(open, fits); at >= 0 && !taken[position] {
			open[at].Output = &output{Kind: "appended", Length: position}
			kept = append(kept, open[at])
			open = slices.Delete(open, at, at+1)
		}
	}
	return kept
}

// narrowRegister drops unanswered reads, and unanswered writes of a value that no call mentions.
func narrowRegister(calls []call) []call {
	mentioned := map[value]bool{"": true}
	for _, c := range calls {
		mentioned[c.Input.From] = true
		if c.Output != nil {
			mentioned[c.Output.Value] = true
		}
	}
	return slices.DeleteFunc(calls, func(c call) bool {
		return c.Output == nil && (c.Input.Kind == "read" || !mentioned[c.Input.Value])
	})
}
