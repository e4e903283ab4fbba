// A Porcupine command for ci/simulator/porcupine.sh. It checks the history of one register, ignoring zxids.
//
//	porcupine SECONDS < HISTORY
//
// HISTORY is the tab-separated output of the example `generate` (docs/internals/formats.md). The command
// prints valid, invalid or unknown (timed out after SECONDS), and exits like histcheck with 0, 1 or
// 3, or with 2 for a malformed line.
//
// Values are boxed once during parsing, so that the step function does not allocate.
package main

import (
	"bufio"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

type request struct {
	f          string
	arg1, arg2 any
	completed  bool
}

// step is the register model. An unknown outcome is consistent with any state.
func step(state, input, output any) (bool, any) {
	asked := input.(*request)
	switch {
	case asked.f == "r":
		return !asked.completed || output == state, state
	case asked.f == "w":
		return true, asked.arg1
	case state == asked.arg1:
		return !asked.completed || output == "1", asked.arg2
	default:
		return !asked.completed || output == "0", state
	}
}

func fail(number int, why string) {
	fmt.Fprintf(os.Stderr, "porcupine: line %d: %s\n", number, why)
	os.Exit(2)
}

func read() []porcupine.Operation {
	var history []porcupine.Operation
	boxes := map[string]any{}
	box := func(value string) any {
		if _, known := boxes[value]; !known {
			boxes[value] = value
		}
		return boxes[value]
	}
	lines := bufio.NewScanner(os.Stdin)
	key, number := "", 1
	for ; lines.Scan(); number++ {
		if strings.HasPrefix(lines.Text(), "#") {
			continue
		}
		fields := strings.Split(lines.Text(), "\t")
		if len(fields) != 9 {
			fail(number, fmt.Sprintf("%d fields, not 9", len(fields)))
		}
		call, bad := strconv.ParseInt(fields[1], 10, 64)
		ret, worse := strconv.ParseInt(fields[2], 10, 64)
		if bad != nil || worse != nil {
			fail(number, "a time is not a number")
		}
		if key == "" {
			key = fields[4]
		}
		if fields[4] != key {
			fail(number, "found a second key; only a single register is supported")
		}
		asked := &request{fields[3], box(fields[5]), box(fields[6]), ret >= 0}
		if !asked.completed {
			ret = math.MaxInt64
		}
		history = append(history, porcupine.Operation{
			Input: asked, Call: call, Output: box(fields[7]), Return: ret,
		})
	}
	if lines.Err() != nil {
		fail(number, lines.Err().Error())
	}
	return history
}

func main() {
	seconds := 0
	if len(os.Args) == 2 {
		seconds, _ = strconv.Atoi(os.Args[1])
	}
	if seconds < 1 {
		fmt.Fprintln(os.Stderr, "usage: porcupine SECONDS < HISTORY")
		os.Exit(2)
	}
	register := porcupine.Model{Init: func() any { return "-" }, Step: step}
	switch porcupine.CheckOperationsTimeout(register, read(), time.Duration(seconds)*time.Second) {
	case porcupine.Ok:
		fmt.Println("valid")
	case porcupine.Illegal:
		fmt.Println("invalid")
		os.Exit(1)
	default:
		fmt.Println("unknown")
		os.Exit(3)
	}
}
