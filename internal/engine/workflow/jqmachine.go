package workflow

import (
	"reflect"

	"github.com/itchyny/gojq"
)

// gojq does not tell how much memory it uses, so these functions look at the lengths of two of its fields. If a later version
// renames them, the tests of dear expressions and of a Program's memory fail.

// compiling is the cost of compiled jq: the steps that it has taken, and the bytes that it keeps.
func compiling(code *gojq.Code) cost {
	instructions := reflect.ValueOf(code).Elem().FieldByName("codes").Len()
	return cost{steps: 8 * instructions, bytes: 512 + 56*instructions}
}

// variablesOf returns the bytes of the variables of a running expression. A call takes room for all variables of its function
// in one instruction, so a large function that calls itself fills gigabytes within its steps.
func variablesOf(machine gojq.Iter) int {
	v := reflect.Indirect(reflect.ValueOf(machine))
	if v.Type() != machineType {
		return 0
	}
	return itemBytes * v.FieldByIndex(variablesField.Index).Len()
}

var machineType, variablesField = func() (reflect.Type, reflect.StructField) {
	query, _ := gojq.Parse(".")
	t := reflect.TypeOf(query.Run(nil)).Elem()
	field, _ := t.FieldByName("values")
	return t, field
}()
