# shellcheck shell=bash
# What the three tiers share: steps that are timed and bounded. Set `minutes_max` first: a run that takes longer is hung.

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
export CARGO_TERM_COLOR=never
# Tests with real agents mostly wait, so two cores have room for four of them.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) > 4 ? $(nproc) : 4))}
tier=.ci/$(basename "$0")
scratch=$(mktemp -d)
touch "$scratch/tests"
current=start
# The ids of the processes that run beside the steps, by their names.
declare -A background=()

end() {
    local status=$?
    kill "${background[@]}" 2>/dev/null || true
    # An interrupted dpkg would need a repair.
    wait
    if [ "$status" -ne 0 ]; then
        # The logs of one failed test are longer than what a CI service may keep.
        grep -A 1 ' panicked at ' "$scratch/tests" | cut -c -600 >&2 || true
        df -h . >&2
        printf '\n%s FAILED in step "%s" after %s (exit code %s)\n' "$tier" "$current" "$(clock "$SECONDS")" "$status" >&2
    fi
    rm -rf "$scratch"
}
trap end EXIT

clock() { printf '%d min %02d s' "$(($1 / 60))" "$(($1 % 60))"; }

step() {
    current=$1
    shift
    local begun=$SECONDS
    printf '\n==> %s\n' "$current"
    "$@"
    printf '<== %s: %s (%s in all)\n' "$current" "$(clock "$((SECONDS - begun))")" "$(clock "$SECONDS")"
    printf '%12s  %s\n' "$(clock "$((SECONDS - begun))")" "$current" >>"$scratch/times"
}

# Runs a command within the remaining time, so that a hung test fails the run.
bounded() {
    # shellcheck disable=SC2154 # The tier sets it.
    local left=$((minutes_max * 60 - SECONDS))
    if [ "$left" -le 0 ]; then
        echo "the $minutes_max minutes of $tier are used up" >&2
        return 1
    fi
    timeout --kill-after=10 "$left" "$@"
}

# Runs `cargo test --workspace` with these arguments, and keeps its output for `passed`.
workspace_tests() {
    bounded cargo test --workspace "$@" 2>&1 | tee -a "$scratch/tests"
}

# These test programs keep both cores busy and read no clock, while the others mostly wait.
readonly simulations=(cores database detectors files golden jobs lease_search mesh simulated three_weeks trials)

# Prints the names of all test programs but these.
test_programs_except() {
    git ls-files --cached --others --exclude-standard -- ":!*/src/*" |
        sed -nE 's,.*/tests/([a-z_]+)(/main)?\.rs$,\1,p' | sort -u | grep -vxFf <(printf '%s\n' "$@")
}

tests_without_simulations() {
    local others
    mapfile -t others < <(test_programs_except "${simulations[@]}")
    workspace_tests --lib --bins "${others[@]/#/--test=}"
    workspace_tests --doc
}

# The simulations get only the time that the next steps leave unused (sched(7)). Usage: begin_simulations [PID-TO-WAIT-FOR]
begin_simulations() {
    {
        if [ $# -gt 0 ]; then
            tail --pid="$1" --follow /dev/null
        fi
        exec chrt --idle 0 timeout "${minutes_max}m" cargo test --workspace "${simulations[@]/#/--test=}"
    } >"$scratch/simulations" 2>&1 &
    background[simulations]=$!
}

finish_simulations() {
    local status=0
    wait "${background[simulations]}" || status=$?
    unset 'background[simulations]'
    tee -a "$scratch/tests" <"$scratch/simulations"
    return "$status"
}

clippy() {
    bounded cargo clippy --workspace --all-targets -- -D warnings
}

# Prints the time of each step and of each test program, and the totals.
passed() {
    printf '\n%s passed in %s.\n' "$tier" "$(clock "$SECONDS")"
    cat "$scratch/times"
    .ci/closing-lines "$scratch/tests"
}
