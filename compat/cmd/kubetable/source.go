package main

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// expression is a Go type, with the file that gives its names their meaning.
type expression struct {
	node       ast.Expr
	importPath string
	file       *ast.File
}

// source has the declarations of the packages that were read.
type source struct {
	// types is indexed by qualified name, such as k8s.io/api/core/v1.Pod.
	types map[string]expression
	// groups has the API group of each import path.
	groups map[string]string
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// read downloads a module, and parses the packages whose directories match the patterns.
func (s source) read(module, version string, patterns ...string) {
	download := exec.Command("go", "mod", "download", "-json", module+"@"+version)
	download.Dir = os.TempDir() // Inside a module, the command could change go.sum.
	output, err := download.Output()
	if err != nil {
		log.Fatalf("downloading %s: %v: %s", module, err, output)
	}
	var downloaded struct{ Dir string }
	check(json.Unmarshal(output, &downloaded))
	for _, pattern := range patterns {
		names, err := filepath.Glob(filepath.Join(downloaded.Dir, pattern, "*.go"))
		check(err)
		for _, name := range names {
			if !strings.HasSuffix(name, "_test.go") && !strings.Contains(filepath.Base(name), "generated") {
				s.parse(name, module+strings.TrimPrefix(filepath.Dir(name), downloaded.Dir))
			}
		}
	}
}

func (s source) parse(name, importPath string) {
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
	check(err)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			return false
		case *ast.TypeSpec:
			s.types[importPath+"."+node.Name.Name] = expression{node.Type, importPath, file}
		case *ast.ValueSpec:
			if node.Names[0].Name == "GroupName" {
				s.groups[importPath] = unquote(node.Values[0].(*ast.BasicLit))
			}
		}
		return true
	})
}

func unquote(literal *ast.BasicLit) string { return literal.Value[1 : len(literal.Value)-1] }

// part returns a part of the expression, such as the element of a slice.
func (e expression) part(node ast.Expr) expression { return expression{node, e.importPath, e.file} }

// name returns the qualified name of a named type, and "" for any other type.
func (e expression) name() string {
	switch node := e.node.(type) {
	case *ast.Ident:
		if !node.IsExported() {
			return node.Name
		}
		return e.importPath + "." + node.Name
	case *ast.SelectorExpr:
		for _, imported := range e.file.Imports {
			alias := path.Base(unquote(imported.Path))
			if imported.Name != nil {
				alias = imported.Name.Name
			}
			if alias == node.X.(*ast.Ident).Name {
				return unquote(imported.Path) + "." + node.Sel.Name
			}
		}
	}
	return ""
}
