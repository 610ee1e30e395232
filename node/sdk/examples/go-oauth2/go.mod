module example/go-oauth2

go 1.27.0

require golang.org/x/oauth2 v0.38.0
