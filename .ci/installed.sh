# Sourced by the lint scripts.

# require PROGRAM...: exits unless each program is installed.
require() {
    local program
    for program in "$@"; do
        if [ ! -x "$program" ]; then
            echo "$program is missing: run \`make tools\`" >&2
            exit 1
        fi
    done
}
