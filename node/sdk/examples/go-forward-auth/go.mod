module example/go-forward-auth

go 1.27.0
