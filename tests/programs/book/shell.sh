# Prepares the shell in which recipes.rs follows a page.

# Replaces Cargo, because the programs are built already. commands.rs checks the arguments, and `make check ONLY=package` uses the real one.
cargo() {
    case $1 in
    new) mkdir "$2" ;;
    add | build) ;;
    run)
        # In the background, `$!` must be the program itself, as it is with Cargo.
        [ "$BASHPID" = $$ ] || exec "$BOOK" "$PROGRAM"
        "$BOOK" "$PROGRAM"
        ;;
    *) echo "the tests cannot run 'cargo $1': mark the block as sh,no_run" && return 1 ;;
    esac
}

millpond() { "$MILLPOND" "$@"; }

# Runs the file `block`. Writes `output`, and then `status`, which is 0 only if every command succeeded.
run_block() {
    status=0
    trap 'status=$?' ERR
    source "$PLACE/block" >"$PLACE/output" 2>&1 </dev/null
    echo "$status" >"$PLACE/status"
}

set -o errtrace
