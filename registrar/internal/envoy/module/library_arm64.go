package module

import _ "embed"

//go:embed portolan-arm64.so
var library string
