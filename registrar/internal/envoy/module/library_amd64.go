package module

import _ "embed"

//go:embed portolan-amd64.so
var library string
