package workflow

import (
	"reflect"
	"slices"

	"github.com/itchyny/gojq"
)

// gojq does not tell how much memory it uses, so these functions look at the lengths of some of its fields. If a later version
// renames them, the tests of dear expressions and of a Program's memory fail.

// compiling is the cost of compiled jq: the steps that it has taken, and the bytes that it keeps.
func compiling(code *gojq.Code) cost {
	instructions := reflect.ValueOf(code).Elem().FieldByName("codes").Len()
	return cost{steps: 8 * instructions, bytes: 512 + 56*instructions}
}

// memoryOfMachine returns the bytes of the variables and stacks of a running expression. They count three times: a slice that
// grows is there twice, and holds numbers and short texts that nothing else has charged.
func memoryOfMachine(machine gojq.Iter) (bytes int) {
	v := reflect.Indirect(reflect.ValueOf(machine))
	if v.Type() != machineType {
		return 0
	}
	for _, index := range machineSlices {
		field := v.FieldByIndex(index)
		bytes += field.Cap() * int(field.Type().Elem().Size())
	}
	return 3 * bytes
}

var machineType, machineSlices = func() (t reflect.Type, indexes [][]int) {
	t = reflect.TypeOf(counting.Run(0)).Elem()
	for _, name := range []string{"values", "forks", "stack", "paths", "scopes"} {
		field, _ := t.FieldByName(name)
		if field.Type.Kind() == reflect.Pointer {
			data, _ := field.Type.Elem().FieldByName("data")
			field.Index = slices.Concat(field.Index, data.Index)
		}
		indexes = append(indexes, field.Index)
	}
	return t, indexes
}()

// counting takes four steps for each number below its input.
var counting = func() *gojq.Code {
	query, _ := gojq.Parse("range(.) | -. | empty")
	code, _ := gojq.Compile(query)
	return code
}()

// takeSteps runs about so many ordinary instructions.
func takeSteps(n int) { counting.Run(n / 4).Next() }
