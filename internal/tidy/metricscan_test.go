package tidy

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// metric is a Prometheus metric that the source defines.
type metric struct {
	name, kind, help string
	labels           []string
}

// unknown stands for a string that is not constant, such as the value of a label.
const unknown = "\x00"

// bindings maps parameters and loop variables to the expressions that they stand for.
type bindings map[types.Object]ast.Expr

// metricScanner finds the metrics of one package in its source. A scrape would miss those that
// appear only after a failure. It follows names through helper functions and loops over tables.
type metricScanner struct {
	info    *types.Info
	choices map[types.Object][]bindings // for each variable, one for each call or table row
	bound   bindings
	unbound types.Object // the variable that the last evaluation lacked
}

// scanMetrics returns the metrics that p defines.
func scanMetrics(p *Package) ([]metric, error) {
	var nodes []ast.Node
	for _, f := range p.Files {
		if !f.Test {
			nodes = slices.AppendSeq(nodes, ast.Preorder(f.AST))
		}
	}
	s := &metricScanner{info: p.Info, choices: map[types.Object][]bindings{}}
	s.recordChoices(nodes)
	var all []metric
	vectorLabels := map[ast.Expr]ast.Expr{} // by the vector's options
	for _, n := range nodes {
		var read func() metric
		switch n := n.(type) {
		case *ast.CallExpr:
			if name := types.ExprString(n.Fun); name == "prometheus.NewDesc" {
				read = func() metric { return s.fromDesc(n.Args) }
			} else if strings.HasSuffix(name, "Vec") && len(n.Args) == 2 {
				vectorLabels[n.Args[0]] = n.Args[1]
			}
		case *ast.CompositeLit:
			for _, kind := range []string{"Counter", "Gauge", "Histogram", "Summary"} {
				if n.Type != nil && types.ExprString(n.Type) == "prometheus."+kind+"Opts" {
					read = func() metric { return s.fromOptions(strings.ToLower(kind), n, vectorLabels[n]) }
				}
			}
		}
		if read == nil {
			continue
		}
		for _, m := range s.expand(bindings{}, read) {
			if strings.Contains(m.name+m.help+strings.Join(m.labels, ""), unknown) {
				return nil, fmt.Errorf("%v: the name, help and label names of %q must be constants", p.Fset.Position(n.Pos()), m.name)
			}
			all = append(all, m)
		}
	}
	return all, nil
}

// recordChoices records the arguments of calls, and the literals that are assigned or looped over.
func (s *metricScanner) recordChoices(nodes []ast.Node) {
	for _, n := range nodes {
		switch n := n.(type) {
		case *ast.CallExpr:
			b := s.arguments(n)
			for param := range b {
				s.choices[param] = append(s.choices[param], b)
			}
		case *ast.AssignStmt:
			name, _ := n.Lhs[0].(*ast.Ident)
			if list, ok := n.Rhs[0].(*ast.CompositeLit); ok && s.info.Defs[name] != nil {
				s.choices[s.info.Defs[name]] = []bindings{{s.info.Defs[name]: list}}
			}
		case *ast.RangeStmt:
			name, _ := n.Value.(*ast.Ident)
			if table, ok := n.X.(*ast.CompositeLit); ok && s.info.Defs[name] != nil {
				v := s.info.Defs[name]
				for _, row := range table.Elts {
					s.choices[v] = append(s.choices[v], bindings{v: row})
				}
			}
		}
	}
}

// arguments binds the parameters of a function to the arguments of call.
func (s *metricScanner) arguments(call *ast.CallExpr) bindings {
	name, _ := call.Fun.(*ast.Ident)
	if method, ok := call.Fun.(*ast.SelectorExpr); ok {
		name = method.Sel
	}
	if s.info.Uses[name] == nil {
		return nil
	}
	sig, ok := s.info.Uses[name].Type().(*types.Signature)
	b := bindings{}
	for i := 0; ok && i < sig.Params().Len() && i <= len(call.Args); i++ {
		if sig.Variadic() && i == sig.Params().Len()-1 {
			b[sig.Params().At(i)] = &ast.CompositeLit{Elts: call.Args[i:]}
		} else if i < len(call.Args) {
			b[sig.Params().At(i)] = call.Args[i]
		}
	}
	return b
}

// expand calls read for every choice of the variables that it evaluates.
func (s *metricScanner) expand(bound bindings, read func() metric) (all []metric) {
	s.bound, s.unbound = bound, nil
	if m := read(); s.unbound == nil {
		return []metric{m}
	}
	for _, choice := range s.choices[s.unbound] {
		next := maps.Clone(bound)
		maps.Copy(next, choice)
		all = append(all, s.expand(next, read)...)
	}
	return all
}

// fromDesc reads the arguments of NewDesc. They lack the type, which the name implies.
func (s *metricScanner) fromDesc(args []ast.Expr) metric {
	m := metric{name: s.text(args[0]), kind: "gauge", help: s.text(args[1]), labels: append(s.list(args[2]), s.list(args[3])...)}
	if strings.HasSuffix(m.name, "_total") {
		m.kind = "counter"
	}
	return m
}

func (s *metricScanner) fromOptions(kind string, options *ast.CompositeLit, labels ast.Expr) metric {
	field := map[string]ast.Expr{}
	for _, e := range options.Elts {
		pair := e.(*ast.KeyValueExpr)
		field[types.ExprString(pair.Key)] = pair.Value
	}
	name := slices.Concat(s.list(field["Namespace"]), s.list(field["Subsystem"]), s.list(field["Name"]))
	return metric{strings.Join(name, "_"), kind, s.text(field["Help"]), append(s.list(labels), s.list(field["ConstLabels"])...)}
}

func (s *metricScanner) text(e ast.Expr) string { return strings.Join(s.list(e), "") }

// list evaluates a string, a list of strings, or the keys of a map.
func (s *metricScanner) list(e ast.Expr) (list []string) {
	switch e := e.(type) {
	case nil:
		return nil
	case *ast.BasicLit:
		if v := constant.MakeFromLiteral(e.Value, e.Kind, 0); v.Kind() == constant.String {
			return []string{constant.StringVal(v)}
		}
	case *ast.BinaryExpr:
		return []string{s.text(e.X) + s.text(e.Y)}
	case *ast.KeyValueExpr:
		return s.list(e.Key)
	case *ast.CompositeLit:
		for _, element := range e.Elts {
			list = append(list, s.list(element)...)
		}
		return list
	case *ast.SliceExpr: // Label names, followed by as many values.
		if list = s.list(e.X); types.ExprString(e) == types.ExprString(e.X)+"[:half]" && len(list)%2 == 0 {
			return list[:len(list)/2]
		}
	case *ast.SelectorExpr: // A table's rows begin with these fields.
		if i, row := slices.Index([]string{"name", "help"}, e.Sel.Name), s.list(e.X); i >= 0 && i < len(row) {
			return row[i : i+1]
		}
	case *ast.Ident:
		obj := s.info.Uses[e]
		if c, ok := obj.(*types.Const); ok && c.Val().Kind() == constant.String {
			return []string{constant.StringVal(c.Val())}
		}
		if value, ok := s.bound[obj]; ok || e.Name == "nil" {
			return s.list(value)
		}
		if len(s.choices[obj]) > 0 {
			s.unbound = obj
		}
	}
	return []string{unknown}
}
