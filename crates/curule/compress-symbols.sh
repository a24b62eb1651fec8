#!/bin/sh
# Runs a link command, and replaces the symbol table of its output with a compressed list of the function names.
#
# The table would be a fifth of the binary. CPU profiles read the list instead (crates/agent/src/profile/symbols.rs).
# Debuggers and perf need the table, so the original is kept as the file COPY.
#
# Usage: compress-symbols.sh COPY LINKER ARGUMENT...
set -eu
copy=$1
shift
"$@"

output=
previous=
for argument; do
    if [ "$previous" = -o ]; then output=$argument; fi
    previous=$argument
done
# A very long command line is passed in a file. The binary then keeps its table.
[ -n "$output" ] || exit 0

nm --demangle --numeric-sort --defined-only "$output" >"$output.symbols"
sed -n 's/::h[0-9a-f]\{16\}.*//; s/^0*\([0-9a-f]*\) [tTW] /\1 /p' "$output.symbols" | gzip -9n >"$output.names"
cp -f "$output" "$copy"
objcopy --strip-all --add-section ".function_names=$output.names" "$output"
rm "$output.symbols" "$output.names"
