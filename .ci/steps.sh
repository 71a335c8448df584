# shellcheck shell=bash
# What .ci/run and .ci/release share: the environment, Debian's packages, steps with their times, and the summary.

export CI=true CARGO_TERM_COLOR=never RUST_BACKTRACE=0
exec </dev/null

# Files, because steps also run in background shells.
records=$(mktemp -d)
touch "$records"/{times,failed,tests}
wanted=()

# need PROGRAM PACKAGE: notes the package for install_needed, unless the program or file is there.
need() { PATH=$PATH:/usr/sbin command -v "$1" >/dev/null || [ -e "$1" ] || wanted+=("$2"); }

install_needed() {
    [ ${#wanted[@]} -gt 0 ] || return 0
    local as_root=()
    [ "$(id -u)" = 0 ] || as_root=(sudo)
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${wanted[@]}"
    wanted=()
}

# Unoptimized, the jitter source of aws-lc takes a twelfth of the CPU time of the end-to-end tests, which start thousands of
# processes. Without that source, random numbers come from the operating system alone. Packages keep it.
without_jitter() { export AWS_LC_SYS_NO_JITTER_ENTROPY=1; }

# step COMMAND...: runs the command and notes its times. A failure is noted too, and the next step still runs.
step() {
    local TIMEFORMAT="%0R %0U %0S $*"
    echo "== $*"
    # A shell of its own, so that the CPU time is that of this command alone.
    ({ time "$@" 2>&3; } 3>&2 2>>"$records/times") || echo "FAILED: $*" | tee -a "$records/failed"
}

# tested COMMAND...: runs a command of tests, and keeps its output for the summary. A test that hangs is ended with all
# that it has started, and the results so far count.
tested() { timeout --kill-after=30 3600 "$@" 2>&1 | tee -a "$records/tests"; }

# without_warnings COMMAND...: runs a build, and fails when it prints a warning.
without_warnings() {
    local output status=0
    output=$("$@" 2>&1) || status=$?
    [ -z "$output" ] || echo "$output"
    [ "$status" = 0 ] && ! grep -q '^warning' <<<"$output"
}

# The last line sums up all tests. The exit code is 0 only when every step has passed.
sum_up() {
    local status=$? job
    for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done
    grep -A4 "^thread '.* panicked at " "$records/tests" | cut -c-500 | tail -60 || true
    grep '^NOT RUN' "$records/tests" || true
    printf '\n%6s %6s\n' 'wall s' 'CPU s'
    awk '{ wall = $1; cpu = $2 + $3; $1 = $2 = $3 = ""; printf "%6d %6d%s\n", wall, cpu, substr($0, 2) }' "$records/times"
    printf '%6d         in all\n' "$SECONDS"
    cat "$records/failed"
    awk '/^test result:/ { passed += $4; failed += $6 } END { printf "%d passed, %d failed\n", passed, failed }' \
        "$records/tests"
    [ ! -s "$records/failed" ] || status=1
    rm -rf "$records"
    exit "$status"
}
trap sum_up EXIT
