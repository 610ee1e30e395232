module example/go-forward-auth

go 1.24.0
