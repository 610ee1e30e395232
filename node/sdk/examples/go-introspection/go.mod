module example/go-introspection

go 1.27.0
