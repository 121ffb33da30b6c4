package meter

import (
	"reflect"
	"slices"

	"github.com/itchyny/gojq"
)

// gojq does not report its memory use, so these functions read the lengths of its private fields by reflection. If a later
// version renames the fields, the tests for expensive expressions and for Program.Memory fail.

// Compiling estimates how much CPU work (in steps) it took to compile the given code, and how many bytes the code retains.
func Compiling(code *gojq.Code) Cost {
	instructions := reflect.ValueOf(code).Elem().FieldByName("codes").Len()
	return Cost{Steps: 8 * instructions, Bytes: 512 + 56*instructions}
}

// memoryOfMachine estimates the bytes in the variables and stacks of a running jq expression. The factor 3 allows for the copy made when a
// slice grows, and for the numbers and short strings that the slices point to.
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

// counting is a busy loop in jq, used to check the machine's speed. For the input n, it runs 4*n instructions.
var counting = func() *gojq.Code {
	query, _ := gojq.Parse("range(.) | -. | empty")
	code, _ := gojq.Compile(query)
	return code
}()

// takeSteps runs about n ordinary jq instructions.
func takeSteps(n int) { counting.Run(n / 4).Next() }
