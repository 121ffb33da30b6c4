package filter

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"

	"github.com/antlr/antlr4/runtime/Go/antlr"
	"github.com/cloudevents/sdk-go/sql/v2/gen"
	"github.com/cloudevents/sdk-go/sql/v2/parser"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Limits on an expression. They are needed because the CESQL library cannot be interrupted while it parses or evaluates.
const (
	// maxNesting limits the nesting depth of parentheses, NOT and minus signs.
	maxNesting = 256
	// maxStrays limits the number of unrecognized characters. The library skips them, but prints a line for each.
	maxStrays = 64
	// maxWork limits the bytes that evaluating an expression may copy and compare. That amount depends on the event. An expression fails to
	// compile if it could exceed maxWork on an event whose attributes are usualLength bytes long.
	maxWork     = 64 << 20
	usualLength = 256
)

// parsing is a parser run that stops at the first error by calling runtime.Goexit. ANTLR's own error recovery takes minutes for
// 30 kB of "(". Stopping with a panic would be just as slow, because every parser rule recovers and rethrows it.
type parsing struct {
	*antlr.BailErrorStrategy
	*antlr.DefaultErrorListener
	strays int
	tree   antlr.Tree
	err    error
}

func (p *parsing) fail(format string, args ...any) {
	p.err = fmt.Errorf(format, args...)
	runtime.Goexit()
}

// ReportError implements antlr.ErrorStrategy.
func (p *parsing) ReportError(parser antlr.Parser, _ antlr.RecognitionException) {
	p.RecoverInline(parser)
}

// RecoverInline implements antlr.ErrorStrategy.
func (p *parsing) RecoverInline(parser antlr.Parser) antlr.Token {
	at := parser.GetCurrentToken()
	p.fail("syntax error at character %d, near %.40q", at.GetStart()+1, at.GetText())
	return nil
}

// SyntaxError implements antlr.ErrorListener, for the lexer.
func (p *parsing) SyntaxError(_ antlr.Recognizer, _ any, _, _ int, message string, _ antlr.RecognitionException) {
	if p.strays++; p.strays > maxStrays {
		p.fail("syntax error: %.100s", message)
	}
}

func (p *parsing) parse(text string) {
	defer func() {
		if recover() != nil { // the parser may panic on a user's malformed expression
			p.err = errors.New("syntax error")
		}
	}()
	lexer := gen.NewCESQLParserLexer(parser.NewCaseChangingStream(antlr.NewInputStream(text), true))
	lexer.RemoveErrorListeners()
	lexer.AddErrorListener(p)
	tokens := antlr.NewCommonTokenStream(lexer, antlr.TokenDefaultChannel)
	if tokens.Fill(); nesting(tokens.GetAllTokens()) > maxNesting {
		p.fail("brackets, NOT and signs are more than %d deep within one another", maxNesting)
	}
	rules := gen.NewCESQLParserParser(tokens)
	rules.RemoveErrorListeners()
	rules.SetErrorHandler(p)
	p.tree = rules.Cesql()
}

func syntaxTree(text string) (antlr.Tree, error) {
	p, ended := &parsing{BailErrorStrategy: antlr.NewBailErrorStrategy()}, make(chan struct{})
	go func() {
		defer close(ended)
		p.parse(text)
	}()
	<-ended
	return p.tree, p.err
}

func nesting(tokens []antlr.Token) (deepest int) {
	var outer []int // stack of the depths outside each open parenthesis
	around, depth := 0, 0
	for _, t := range tokens {
		switch t.GetTokenType() {
		case gen.CESQLParserLexerNOT, gen.CESQLParserLexerMINUS:
			depth++
		case gen.CESQLParserLexerLR_BRACKET:
			outer, around, depth = append(outer, around), depth+1, depth+1
		case gen.CESQLParserLexerRR_BRACKET:
			if n := len(outer) - 1; n >= 0 {
				around, outer = outer[n], outer[:n]
			}
			depth = around
		// In "NOT f(x)", the parentheses are nested inside the NOT. So keep the depth when passing a name such as f.
		case gen.CESQLParserLexerIDENTIFIER, gen.CESQLParserLexerFUNCTION_IDENTIFIER_WITH_UNDERSCORE:
		default:
			depth = around
		}
		deepest = max(deepest, depth)
	}
	return deepest
}

// amount is a byte count that depends on the event: fixed + perByte*n, where n is the length of its longest attribute.
type amount struct{ fixed, perByte float64 }

func (a amount) plus(b amount) amount { return amount{a.fixed + b.fixed, a.perByte + b.perByte} }

func (a amount) times(n int) amount {
	return amount{min(a.fixed, maxWork+1) * float64(n), min(a.perByte, maxWork+1) * float64(n)}
}

// workOf estimates the length of an expression's result, and the cost of evaluating it. The costly cases are CONCAT_WS, which repeats its
// separator, and LIKE, which may try its pattern at every position.
func workOf(t antlr.Tree) (length, work amount) {
	var first amount // the length of the first operand
	for _, operand := range operandsOf(t) {
		l, w := workOf(operand)
		work, length, first = work.plus(w), length.plus(l), cmp.Or(first, l)
	}
	const number = 12
	switch t := t.(type) {
	case *gen.StringLiteralContext:
		return amount{fixed: float64(len(t.GetText()))}, work
	case *gen.IdentifierContext:
		return amount{perByte: 1}, work
	case *gen.BooleanLiteralContext, *gen.IntegerLiteralContext, *gen.ExistsExpressionContext:
		return amount{fixed: number}, work
	case *gen.FunctionInvocationExpressionContext:
		if n := len(operandsOf(t)); strings.EqualFold(t.FunctionIdentifier().GetText(), "CONCAT_WS") && n > 3 {
			length = length.plus(first.times(n - 3))
		}
		return length.plus(amount{fixed: number}), work.plus(length)
	case *gen.LikeExpressionContext:
		tries := 1
		if pattern := t.StringLiteral().GetText(); strings.Contains(strings.TrimRight(pattern[:len(pattern)-1], "%"), "%") {
			tries = len(pattern)
		}
		return amount{fixed: number}, work.plus(first.times(tries))
	case *gen.CesqlContext, *gen.AtomExpressionContext, *gen.SubExpressionContext, *gen.SetExpressionContext,
		*gen.StringAtomContext, *gen.IdentifierAtomContext, antlr.TerminalNode:
		return length, work
	}
	return amount{fixed: number}, work.plus(length)
}

func operandsOf(t antlr.Tree) (operands []antlr.Tree) {
	call, isCall := t.(*gen.FunctionInvocationExpressionContext)
	if !isCall {
		return t.GetChildren()
	}
	for _, child := range call.FunctionParameterList().GetChildren() {
		if _, isMark := child.(antlr.TerminalNode); !isMark {
			operands = append(operands, child)
		}
	}
	return operands
}

// longestFor returns the maximum attribute length for which evaluating the expression stays within maxWork.
func longestFor(tree antlr.Tree) (int, error) {
	_, work := workOf(tree)
	if work.fixed+usualLength*work.perByte > maxWork {
		return 0, fmt.Errorf("it may copy and compare more than %d MiB for one event: use fewer CONCAT_WS and LIKE", maxWork>>20)
	}
	return int(min((maxWork-work.fixed)/max(work.perByte, 1), math.MaxInt32)), nil
}

func longestAttribute(e *event.Event) int {
	longest := max(len(e.ID), len(e.Source), len(e.Type), len(e.DataContentType))
	for i := range e.Attributes {
		longest = max(longest, len(e.Attributes[i].Value))
	}
	return longest
}
