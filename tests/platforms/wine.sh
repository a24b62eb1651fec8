#!/bin/sh
# Runs a Windows program under Wine, with a Windows directory of its own below target/.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
export WINEPREFIX="${WINEPREFIX:-$here/../../target/wine}" WINEDEBUG=-all WINEDLLOVERRIDES="mscoree,mshtml="
export LC_ALL=C.UTF-8
unset DISPLAY SHELL
library="$WINEPREFIX/drive_c/windows/system32/bcryptprimitives.dll"
if [ ! -f "$library" ]; then
    mkdir -p "$WINEPREFIX"
    (
        flock 9
        [ -f "$library" ] && exit
        wineboot --init >/dev/null 2>&1 9>&-
        x86_64-w64-mingw32-gcc -shared -o "$library.new" "$here/bcryptprimitives.c" -ladvapi32
        mv "$library.new" "$library"
    ) 9>"$WINEPREFIX/setup.lock"
fi
exec wine "$@"
