package access

// An entry's "*" admits the segments that hold IDs, but no spelling that a server could take for several segments, or for the
// segment of a more specific entry. It therefore admits escaped UTF-8 only if that is valid, and without the characters that
// become ASCII or disappear when a server trims white space, normalizes to NFKC, or converts to a Windows code page that has
// a slash or a backslash in their place. LoosePatterns refuse the letters that only another case turns into ASCII.
//
// Envoy compiles the pattern again for each "*", so it omits the rare neighbors of those characters too where that keeps it short.
const (
	hexDigit = `[\da-f]`
	// anyTail is any byte after the first one of a character.
	anyTail = `%[89ab]` + hexDigit

	// wholeBlocks has all bytes but the last one, for the blocks of 64 characters that are admitted completely.
	wholeBlocks = `c[35689cef]|d` + hexDigit + `|e0%[ab]` + hexDigit + `|e[4-9bce]` + anyTail +
		`|e1%(?:[8a]` + hexDigit + `|9[\db-f]|b[0-37-9a-f])` + // not the Ogham space, or modifier letters
		`|e2%(?:8[679a-f]|9[04-9a-f]|a` + hexDigit + `|b[02-9a-f])` + // not punctuation, division slashes, or letterlike and circled symbols
		`|e3%(?:8[1-8]|[9ab]` + hexDigit + `)` + // not circled numbers, or squared abbreviations
		`|(?:ea|f0%90)%(?:[8ab]` + hexDigit + `|9[\da-d])` + // not modifier letters
		`|ed%[89]` + hexDigit + // not surrogates
		`|ef%(?:[89]` + hexDigit + `|a[\dab]|be)` + // not ligatures, or presentation and fullwidth forms
		`|f0%9f%(?:8[0-37-9a-f]|9` + hexDigit + `|a[\da-e])` + // not enclosed letters, or segmented digits
		`|(?:f0%(?:9[1-9abe]|[ab]` + hexDigit + `)|f[1-3]` + anyTail + `|f4%8` + hexDigit + `)` + anyTail // not mathematical letters

	// wholeRows has all but the last digit, for the rows of 16 characters that are admitted from the other blocks.
	wholeRows = `c[4ad]%[89a]|c7%[9a]|cb%[89]|e2%80%9|e2%82%b|e3%80%[9ab]|ef%b8%8|ef%bd%b`

	// singleCharacters are admitted from the other rows.
	singleCharacters = `c2%(?:a[1-46-9bce]|b[015-7bf])` + // not the yen sign, the acute accent, or superscripts
		`|c4%b[014-9a-f]|c7%(?:8[d-f]|b[4-9a-f])` + // not digraphs such as U+0132
		`|ca%b[9a-f]|cd%b[\da-d]` + // not modifier letters, or the Greek question mark
		`|e2%82%a[a-f]|ef%bd%a[6-9a-f]|e3%80%8[1-9a-f]` // not the rupee and won signs, or the ideographic space

	// wildcardSegment matches a segment for which "*" admits.
	wildcardSegment = `(?:[\w.~:@+,=-]|%(?i:2[bc]|3d|40|7c|(?:(?:` + wholeBlocks + `)%[89ab]|` + wholeRows + `)` + hexDigit + `|` + singleCharacters + `))+`
)
