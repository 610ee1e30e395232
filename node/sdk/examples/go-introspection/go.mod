module example/go-introspection

go 1.24.0
