# The words of a guide's test. A page is a list of commands: those of its `sh` blocks, and lines after "$ ".
# Each must succeed. TEXT selects the next command that contains it, and first runs all commands before that one.
#
#   before TEXT            stops in front of the command
#   run TEXT [PATTERN]     runs it; its output must match, and stays in $OUT
#   retry TEXT [PATTERN]   repeats it until it succeeds and its output matches
#   fails TEXT PATTERN     it must fail with this output
#   start TEXT             runs it in another terminal; $JOB is its process, $JOB_OUT its output
#   skip TEXT REASON       leaves it out; skip_block leaves out the rest of its block too
#   fill TEXT VALUE        replaces a placeholder in all commands
#   shown TEXT             prints the first other block with this text, such as a configuration
#   on MACHINE             moves to the terminal of another machine
#
# `outpost node` and `outpost dev` get another terminal by themselves, until stop_node.

OUT=$STAGE/output DEADLINE_S=60
_page= _commands=() _lines=() _blocks=() _next=0 _machine=gw _jobs=0
exec 3>&1

page() {
    local line kind= number=0 block command=
    _page=$1
    while IFS= read -r line; do
        number=$((number + 1))
        if [[ $line =~ ^\ *'```'(.*) ]]; then
            [ -z "$command" ] || fail "line $number: the command is incomplete: $command"
            if [ -n "$kind" ]; then kind=; else kind=${BASH_REMATCH[1]:-text}; fi
            printf -v block %04d $number
            continue
        fi
        [[ -z $kind || $line != '$ '* ]] || kind=console
        case $kind in
            '') continue ;;
            sh | bash | shell) [[ -n $command || $line =~ ^\ *[^\ \#] ]] || continue ;;
            console) [[ -n $command || $line == '$ '* ]] || continue ;;
            *) printf '%s\n' "$line" >>"$STAGE/blocks/$block.$kind"; continue ;;
        esac
        command+=${line#'$ '}$'\n'
        if [[ $line != *\\ && -z $(bash -n <<<"$command" 2>&1) ]]; then
            _commands+=("$command") _lines+=("$number") _blocks+=("$block") command=
        fi
    done <"$REPO/$1"
}

before() {
    [[ ${_commands[*]:_next} == *"$1"* ]] || fail "no further command has: $1"
    until [[ ${_commands[_next]} == *"$1"* ]]; do _step; done
}

run() { before "$1"; _step; has "${2-}"; }
retry() { before "$1"; _take; eventually prints "${2-}" _apart; cat $OUT; }
fails() { before "$1"; _take; ! _apart >$OUT 2>&1 || fail "the command succeeded"; cat $OUT; has "$2"; }
start() { before "$1"; _take; job _exec; }
skip() { before "$1"; _take; echo "NOT RUN: $_page:${_lines[_next - 1]}: ${2:?a reason}"; }
skip_block() { skip "$@"; while [ "${_blocks[_next]-}" = "${_blocks[_next - 1]}" ]; do skip '' "$2"; done; }
fill() { _commands=("${_commands[@]//"$1"/"$2"}"); }
on() { _machine=$1; }

shown() {
    local block
    for block in $STAGE/blocks/*; do ! grep -qF -- "$1" "$block" || { cat "$block"; return; }; done
    fail "no block has: $1"
}

# has PATTERN: the last output matches.
has() { [ -z "$1" ] || grep -qE -- "$1" $OUT || fail "the output lacks: $1"; }

# prints PATTERN COMMAND…: the command succeeds, and its output matches.
prints() { "${@:2}" >$OUT 2>&1 && { [ -z "$1" ] || grep -qE -- "$1" $OUT; }; }

# refused PATTERN COMMAND…: the command fails with this output.
refused() { ! "${@:2}" >$OUT 2>&1 || fail "succeeded: ${*:2}"; has "$1"; }

eventually() {
    local end=$((SECONDS + DEADLINE_S))
    until "$@"; do [ $SECONDS -lt $end ] || fail "waited in vain: $*"; sleep 0.1; done
}

job() {
    JOB_OUT=$STAGE/logs/job-$((++_jobs))
    : >"$JOB_OUT"
    "$@" >>"$JOB_OUT" 2>&1 &
    JOB=$!
}

# start_node COMMAND…: returns when the node is up.
start_node() {
    job "$@"
    NODE=$JOB NODE_OUT=$JOB_OUT
    until grep -qE 'the node is up|Ctrl-C stops it' "$NODE_OUT"; do kill -0 "$NODE"; sleep 0.05; done
}

stop_node() { kill "$NODE"; wait "$NODE"; }

# subscribed TOPIC [MACHINE]: waits until the node has a receiver for the topic.
subscribed() { eventually prints '"receivers_count": [1-9]' ssh "${2:-gw}" "outpost why --json '$1'"; }

fail() { echo "FAILED: $*" >&3; exit 1; }

# Runs the remaining commands. Fragments of configurations must have known keys with values of the right type.
finish() {
    while [ $_next -lt ${#_commands[@]} ]; do _step; done
    local block
    for block in $(compgen -G "$STAGE/blocks/*.toml"); do
        outpost config check "$block" >$OUT 2>&1 || ! grep -E 'unknown key|expected |out of range' $OUT || fail "$block"
    done
    trap - EXIT
    echo "passed in $SECONDS s"
}

_take() {
    _command=${_commands[_next]}
    printf '%s:%s: %s$ %s' "$_page" "${_lines[_next]}" "$_machine" "$_command"
    _next=$((_next + 1))
}

_step() {
    _take
    if [[ $_command =~ ^(sudo )?outpost\ (dev[[:space:]]|node\ -) ]]; then
        _command=${_command/ &/}
        start_node _exec
        cp "$NODE_OUT" $OUT
    elif [ "$_machine" = gw ]; then
        set -a
        eval "$_command" >$OUT 2>&1
        set +a
        # The function of `outpost completions` is too large for the environment.
        ! declare -F _outpost >/dev/null || export -nf _outpost
    else
        _apart >$OUT 2>&1
    fi
    cat $OUT
}

_apart() { (_exec); }
_exec() { if [ "$_machine" = gw ]; then exec bash -eo pipefail -c "${_command%$'\n'}"; else exec ssh "$_machine" "$_command"; fi; }

trap '{ echo "FAILED at: $BASH_COMMAND"; tail -v -n 25 $OUT $(compgen -G "$STAGE/logs/*"); } >&3 2>&3' EXIT
# Process 1 gets only the signals that it handles.
trap 'exit 1' INT TERM
