// Package spelling generates request targets that some server could take for a given path, to test access rules.
package spelling

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Generate returns a target with up to three kinds of changes to the path. It starts with a slash, and may be
// invalid in HTTP, but contains no space or line break.
func Generate(random *rand.Rand, path string) string {
	changes := []func(*rand.Rand, string) string{
		changeCase, encodeByte, encodeByte, replaceSlash, insertDetour, padSegment, addPrefix, addSuffix, insertIDCharacter,
	}
	for range random.IntN(4) {
		path = pick(random, changes...)(random, path)
	}
	return path
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// editByte replaces one of the bytes after the first slash.
func editByte(random *rand.Rand, path string, edit func(string) string) string {
	if len(path) == 1 {
		return path
	}
	i := 1 + random.IntN(len(path)-1)
	return path[:i] + edit(path[i:i+1]) + path[i+1:]
}

// changeCase also uses the letters outside ASCII whose other case is in ASCII.
func changeCase(random *rand.Rand, path string) string {
	return editByte(random, path, func(c string) string {
		unicode := strings.NewReplacer("i", "%C4%B1", "k", "%E2%84%AA", "s", pick(random, "%c5%bf", "\u017f"))
		if c[0] > 0x7f {
			return c
		}
		return pick(random, strings.ToUpper(c), strings.ToUpper(c), unicode.Replace(c))
	})
}

func encodeByte(random *rand.Rand, path string) string {
	return editByte(random, path, func(c string) string {
		code := fmt.Sprintf("%02x", c)
		nested := fmt.Sprintf("%%25%%%x%%%x", code[0], code[1])
		return pick(random, "%"+code, "%"+code, "%"+strings.ToUpper(code), "%25"+code, "%2525"+code, "%u00"+code, nested)
	})
}

// insertIDCharacter adds a character that "*" admits, or a similar one that it does not admit.
func insertIDCharacter(random *rand.Rand, path string) string {
	return editByte(random, path, func(c string) string {
		return c + pick(random, "+", ",", "=", "%2b", "%2C", "%3D", "%40", "%7c", "%C3%BC", "%e4%b8%AD", "%F0%9F%98%80",
			"|", "%2540", "%C3", "%C0%AF", "%ED%A0%80", "%C2%A0", "%EF%BC%8F", "%E2%80%A5")
	})
}

// editSlash replaces one of the slashes, but keeps a slash at the start.
func editSlash(random *rand.Rand, path, replacement string) string {
	var slashes []int
	for i := range len(path) {
		if path[i] == '/' {
			slashes = append(slashes, i)
		}
	}
	i := pick(random, slashes...)
	if i == 0 && replacement[0] != '/' {
		replacement = "/" + replacement
	}
	return path[:i] + replacement + path[i+1:]
}

func replaceSlash(random *rand.Rand, path string) string {
	return editSlash(random, path, pick(random, "//", "///", `\`, `/\`, "%2f", "%2F", "%5c", "%252f", "/%2f"))
}

func insertDetour(random *rand.Rand, path string) string {
	up := pick(random, "..", "..", "%2e%2E", ".%2e", "%252e%252e", "..;", "..%20", ".\t.")
	return editSlash(random, path, pick(random, "/./", "/%2e/", "/x/"+up+"/", "/public/"+up+"/", "/public/"+up+"%2f", `/public\`+up+`\`))
}

func padSegment(random *rand.Rand, path string) string {
	return editSlash(random, path, pick(random, ";/", ";a=b/", "%3bx/", "./", "%20/", "/%20", "\t/", "%09/", "%00/", "\xa0/", "/\x85", "%ff/", "+/", "/%2B"))
}

func addPrefix(random *rand.Rand, path string) string {
	return pick(random, "//host", `/\host`, "///host", "/%2fhost", "/%5chost", "/;/host", "//user@host:80", "/public/..", "/public") + path
}

func addSuffix(random *rand.Rand, path string) string {
	return path + pick(random, "/", "/.", "/x/..", ".", ".json", ";a", "%20", "%00", "%0a", "\xa0", "/\xff", "%ff", "?", "?a=/../b",
		"?\xff\xfe", "%3fa", "%23a", "#a", "x", "-x")
}
