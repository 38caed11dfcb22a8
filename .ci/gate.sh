# shellcheck shell=bash disable=SC2154 # `steps.sh` sets `scratch`, and the caller sets `parts`.
# Runs the parts of `.ci/release`, and keeps the record of their results. Source `steps.sh` first.
#
# The caller lists all parts in `parts`, and defines `run_part NAME` and `mostly_waits NAME`. Parts that mostly wait run side by side.
#
# A row of the record has the commit, the part, `passed` or `failed`, the seconds that it took, and when it ended. A `+` after the
# commit means that the tree had other changes: such a row proves nothing.

# It is committed, so that another checkout can go on. A commit of records alone changes nothing that was tested.
# docs/testing.md has the sums of the ledger, and changes with it. docs/speed.md and docs/measurements.md have figures
# that the parts print.
readonly record=chaos-tests/gate.csv
readonly all_but_records=(. ":!$record" ":!chaos-tests/ledger.csv" ":!docs/"{testing,speed,measurements}.md)
readonly side_by_side_max=2
readonly logs=${CARGO_TARGET_DIR:-target}/gate

# The commit of the release that the changelog names last.
last_release() {
    # shellcheck disable=SC2016 # The backticks are Markdown.
    if ! sed -nE 's/^Commit `([0-9a-f]{8,40})`.*/\1/p' CHANGELOG.md | grep -m 1 .; then
        echo "CHANGELOG.md names no commit of a release" >&2
        return 1
    fi
}

tested_commit() {
    local commit changes
    commit=$(git rev-list -1 HEAD -- "${all_but_records[@]}") || return
    changes=$(git --no-optional-locks status --porcelain -- "${all_but_records[@]}") || return
    echo "$commit${changes:++}"
}

# Whether the newest result of this part on this commit is a pass.
has_passed() {
    local commit result
    commit=$(tested_commit) || return
    if [[ $commit == *+ || ! -f $record ]]; then
        return 1
    fi
    result=$(grep "^$commit,$1," "$record" | tail -n 1 | cut -d , -f 3)
    [ "$result" = passed ]
}

# Prints the parts that these names stand for, or all. `tests` stands for `tests-lab` too.
named_parts() {
    local name
    if [ $# -eq 0 ]; then
        printf '%s\n' "${parts[@]}"
    fi
    for name; do
        if ! printf '%s\n' "${parts[@]}" | grep -E "^$name(-|\$)"; then
            echo "there is no part \"$name\". These exist: ${parts[*]}" >&2
            return 2
        fi
    done
}

# Sets `pending` to those of the named parts that have not passed on this commit.
choose_parts() {
    local named part
    named=$(named_parts "$@")
    pending=()
    for part in $named; do
        if has_passed "$part"; then
            echo "$part has already passed on this commit"
        else
            pending+=("$part")
        fi
    done
}

# Runs one part, with all of `minutes_max` for itself. What it prints is kept in `logs`.
run_and_record() {
    local part=$1 log=$logs/$1.log begun=$EPOCHSECONDS commit status took result
    commit=$(tested_commit)
    printf '==> %s, into %s\n' "$part" "$log"
    # Within `if` or before `||`, bash would go on after a command of the part has failed.
    set +e
    (
        set -e
        SECONDS=0
        run_part "$part"
    ) >"$log" 2>&1 </dev/null
    status=$?
    set -e
    took=$((EPOCHSECONDS - begun))
    result=passed
    if [ "$status" -ne 0 ]; then
        result=failed
        echo "$part" >>"$scratch/failed"
        tail -n 40 "$log"
    fi
    if [ "$(tested_commit)" != "$commit" ]; then
        commit=${commit%+}+
    fi
    echo "$commit,$part,$result,$took,$(date -u +%FT%TZ)" >>"$record"
    printf '<== %s %s: %s\n' "$part" "$result" "$(clock "$took")"
}

wait_for_room() {
    while [ "$(jobs -pr | wc -l)" -ge "$side_by_side_max" ]; do
        wait -n || true
    done
}

# Runs all pending parts, also after one has failed. Then tells what this commit still lacks.
run_pending_parts() {
    local part failed lacking=()
    mkdir -p "$logs" "$(dirname "$record")"
    touch "$scratch/failed"
    if [ ! -f "$record" ]; then
        echo commit,part,result,seconds,ended >"$record"
    fi
    for part in "${pending[@]}"; do
        if mostly_waits "$part"; then
            wait_for_room
            run_and_record "$part" &
        else
            wait
            run_and_record "$part"
        fi
    done
    wait
    mapfile -t failed <"$scratch/failed"
    for part in "${parts[@]}"; do
        if ! has_passed "$part"; then
            lacking+=("$part")
        fi
    done
    printf '\nThe record is in %s. Commit it.\n' "$record"
    if [ "${#lacking[@]}" -eq 0 ]; then
        echo "All parts have passed on $(tested_commit)."
    else
        echo "Not yet passed on $(tested_commit): ${lacking[*]}"
    fi
    # shellcheck disable=SC2034 # `steps.sh` names it after a failure.
    current=${failed[*]}
    [ "${#failed[@]}" -eq 0 ]
}
