page README.md
skip_block 'cargo run' 'builds the program and runs this test'
# The commands of the four uses stand in a table. tests/commands and tests/console run them, so here they only have to exist.
uses=$(sed -n 's/^| [^|]* | `\(outpost [^`]*\)` |.*/\1/p' "$REPO/README.md")
[ "$(wc -l <<<"$uses")" = 4 ] || fail 'the table has no four commands'
while read -ra words; do prints '^Usage: ' "${words[@]}" --help; done <<<"$uses"
