# Sourced by the lint scripts.

# installed PROGRAM: a missing tool skips its check, except in CI, where it is an error.
installed() {
    if [ -x "$1" ]; then return 0; fi
    echo "$1 is missing, so its checks did not run; \`.ci/prepare test\` installs it" >&2
    if [ -n "${CI:-}" ]; then exit 1; fi
    return 1
}
