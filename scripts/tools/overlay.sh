#!/usr/bin/env bash
# Writes TARGET-DIRECTORY/overlay.json for `go build -overlay`, with the changes in the EDITS-FILEs. Run it in the module's root.
# usage: overlay.sh TARGET-DIRECTORY EDITS-FILE...
#
# Each line of an EDITS-FILE is a comment, or has one of these forms. Exactly one line of FILE must contain TEXT.
#   FILE|TEXT|LINE   adds LINE after that line
#   FILE|TEXT|=NEW   replaces TEXT with NEW
#   FILE||NAME       creates FILE from NAME, which is in the directory of the EDITS-FILE
set -euo pipefail
target=$1
shift
sources=$target/sources
rm -rf "$sources"
entries=""
edit='
	{ at = index($0, ENVIRON["TEXT"]); n += at > 0 }
	at && ENVIRON["LINE"] ~ /^=/ { print substr($0, 1, at - 1) substr(ENVIRON["LINE"], 2) substr($0, at + length(ENVIRON["TEXT"])); next }
	{ print }
	at { print ENVIRON["LINE"] }
	END { exit n != 1 }'
for edits in "$@"; do
	[[ -e $edits ]] || { echo "$edits does not exist" >&2; exit 1; }
	while IFS='|' read -r file text line; do
		copy=$sources/$file.txt # the go command ignores this suffix
		mkdir -p "$(dirname "$copy")"
		if [[ ! -e $copy ]]; then
			entries+="${entries:+,}\"$file\":\"$copy\""
			if [[ -z $text ]]; then
				cp "$(dirname "$edits")/$line" "$copy"
				continue
			fi
			cp "$file" "$copy"
		fi
		if ! TEXT=$text LINE=$line awk "$edit" "$copy" >"$copy.new"; then
			echo "$edits: exactly one line of $file must contain: $text" >&2
			exit 1
		fi
		mv "$copy.new" "$copy"
	done < <(grep -v '^#' "$edits")
done
echo "{\"Replace\":{$entries}}" >"$target/overlay.json"
