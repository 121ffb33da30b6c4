package main

import (
	"fmt"
	"go/types"
	"iter"
	"path"
	"slices"
	"strings"
)

// describer turns a module's declarations into entries.
type describer struct {
	*module
	surface
	names   map[*types.Named]string
	reached []*types.Named // the keys of names, in the order in which they were met
}

func describe(m *module) *surface {
	d := &describer{module: m, names: map[*types.Named]string{}, surface: surface{byShape: map[string][]string{}, aliases: map[string][]string{}}}
	for _, alias := range []bool{false, true} { // entries prefer a type's own name to an alias
		for name, o := range d.exported {
			if o, ok := o.(*types.TypeName); ok && o.IsAlias() == alias {
				if t, ok := types.Unalias(o.Type()).(*types.Named); ok && d.declares(t) {
					first := d.name(t.Origin(), "@"+name)
					d.aliases[first] = append(d.aliases[first], "@"+name, hiddenName(t))
				}
			}
		}
	}
	for _, p := range m.public {
		d.add(true, d.short(p)+" package "+p.Name())
	}
	for name, o := range d.exported {
		switch of := d.format(o.Type()); o := o.(type) {
		case *types.Const:
			d.add(true, name+" const "+of+" = "+o.Val().ExactString())
		case *types.Var:
			d.add(true, name+" var "+of)
			d.add(false, name+" "+of) // a function may become a variable
		case *types.Func:
			d.add(true, name+" "+of)
		case *types.TypeName:
			d.add(true, name+" type "+of)
		}
	}
	for i := 0; i < len(d.reached); i++ { // members may reach more types
		d.members(d.reached[i])
	}
	return &d.surface
}

func (d *describer) exported(yield func(string, types.Object) bool) {
	for _, p := range d.public {
		for _, name := range p.Scope().Names() {
			if o := p.Scope().Lookup(name); o.Exported() && !yield(d.short(p)+"."+name, o) {
				return
			}
		}
	}
}

func (d *describer) short(p *types.Package) string {
	if p.Path() == d.path {
		return path.Base(d.path)
	}
	return strings.TrimPrefix(p.Path(), d.path+"/")
}

func (d *describer) declares(t *types.Named) bool {
	return t.Obj().Pkg() != nil && d.owns(t.Obj().Pkg().Path())
}

func hiddenName(t *types.Named) string { return "@." + strings.ToLower(t.Obj().Name()) }

// name returns the first name that was proposed for a type.
func (d *describer) name(t *types.Named, proposed string) string {
	if d.names[t] == "" {
		d.names[t], d.reached = proposed, append(d.reached, t)
	}
	return d.names[t]
}

// members adds the entries for a type's definition, fields and methods.
func (d *describer) members(t *types.Named) {
	name := d.names[t]
	promised := name != hiddenName(t) || slices.Contains(d.public, t.Obj().Pkg())
	is := name + d.typeParams(t.TypeParams()) + " is "
	switch u := t.Underlying().(type) {
	case *types.Struct:
		// Nobody compares settings, or the steps of a slip, with ==, so they may get a field that forbids it, such as a function.
		compared := types.Comparable(t) && !strings.HasSuffix(name, "Config") && !strings.HasSuffix(name, "wire.Step")
		d.add(promised && !compared, is+"struct")
		if types.Comparable(t) {
			d.add(promised && compared, is+"comparable struct")
		}
		for _, field := range fieldNames(u, nil) {
			o, index, _ := types.LookupFieldOrMethod(t, true, nil, field)
			if o, ok := o.(*types.Var); ok {
				// A literal cannot set a promoted field, so a field must not move into an embedded struct.
				d.add(promised && len(index) > 1, name+"."+field+" promoted field "+d.format(o.Type()))
				if len(index) == 1 {
					d.add(promised, name+"."+field+" field "+d.format(o.Type()))
				}
			}
		}
	case *types.Interface:
		// Only the declaring package can implement an interface with an unexported method, so that interface may grow.
		sealed := slices.ContainsFunc(slices.Collect(u.Methods()), func(m *types.Func) bool { return !m.Exported() })
		d.add(promised && sealed, is+"interface")
		if u.IsMethodSet() {
			d.add(promised && !sealed, is+"interface{"+join(u.Methods(), (*types.Func).Name)+"}")
		} else {
			d.add(promised, is+d.format(u))
		}
		for _, other := range d.reached {
			if sealed && other != t && other.TypeParams() == nil && types.Implements(types.NewPointer(other), u) {
				d.add(promised, d.names[other]+" implements "+name)
			}
		}
	default:
		d.add(promised, is+d.format(u))
	}
	byValue := types.NewMethodSet(t)
	for m := range byValue.Methods() {
		if m.Obj().Exported() {
			d.add(promised, name+"."+m.Obj().Name()+" "+d.format(m.Type()))
		}
	}
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if m.Obj().Exported() {
			d.add(promised && byValue.Lookup(nil, m.Obj().Name()) == nil, name+".*"+m.Obj().Name()+" "+d.format(m.Type()))
		}
	}
}

// fieldNames lists the exported fields of a struct and of the structs that it embeds.
func fieldNames(s *types.Struct, outer []*types.Struct) (names []string) {
	for f := range s.Fields() {
		if f.Exported() {
			names = append(names, f.Name())
		}
		t := f.Type().Underlying()
		if p, ok := t.(*types.Pointer); ok {
			t = p.Elem().Underlying()
		}
		if inner, ok := t.(*types.Struct); ok && f.Embedded() && !slices.Contains(outer, inner) {
			names = append(names, fieldNames(inner, append(outer, s))...)
		}
	}
	return names
}

// format differs from types.TypeString in that it resolves aliases, and leaves out the names of parameters.
func (d *describer) format(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		name := t.Obj().Name()
		if d.declares(t) {
			name = d.name(t.Origin(), hiddenName(t))
		} else if p := t.Obj().Pkg(); p != nil {
			name = p.Path() + "." + name
		}
		if t.TypeArgs() != nil {
			name += "[" + join(t.TypeArgs().Types(), d.format) + "]"
		}
		return name
	case *types.Basic:
		return types.Typ[t.Kind()].String()
	case *types.TypeParam:
		return fmt.Sprint("$", t.Index())
	case *types.Pointer:
		return "*" + d.format(t.Elem())
	case *types.Slice:
		return "[]" + d.format(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), d.format(t.Elem()))
	case *types.Map:
		return "map[" + d.format(t.Key()) + "]" + d.format(t.Elem())
	case *types.Chan:
		return [...]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + d.format(t.Elem())
	case *types.Tuple:
		return join(t.Variables(), func(v *types.Var) string { return d.format(v.Type()) })
	case *types.Signature:
		params, results := d.format(t.Params()), d.format(t.Results())
		if t.Variadic() {
			params += "..."
		}
		if t.Results().Len() > 1 {
			results = "(" + results + ")"
		}
		return strings.TrimSpace("func" + d.typeParams(t.TypeParams()) + "(" + params + ") " + results)
	case *types.Struct:
		return "struct{" + join(t.Fields(), func(f *types.Var) string { return f.Name() + " " + d.format(f.Type()) }) + "}"
	case *types.Interface:
		if t.IsMethodSet() {
			return "interface{" + join(t.Methods(), func(m *types.Func) string { return m.Name() + " " + d.format(m.Type()) }) + "}"
		}
	}
	return t.String()
}

func (d *describer) typeParams(list *types.TypeParamList) string {
	if list.Len() == 0 {
		return ""
	}
	return "[" + join(list.TypeParams(), func(p *types.TypeParam) string { return d.format(p.Constraint()) }) + "]"
}

func join[T any](all iter.Seq[T], format func(T) string) string {
	var texts []string
	for v := range all {
		texts = append(texts, format(v))
	}
	return strings.Join(texts, ", ")
}
