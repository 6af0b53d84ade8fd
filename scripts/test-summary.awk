# The end of a run of test.sh. Each line of the input is a program that has run: its seconds, its CPU-seconds, its name,
# and 1 if it failed. Its output is in the directory `logs`; `total` programs were to run. Exits with 1 unless all passed.

function count(line, word) {
    return match(line, "[0-9]+ " word ";") ? substr(line, RSTART, RLENGTH) + 0 : 0
}

function read_log(name, has_failed,    file, line, words, test, need, result, results) {
    file = logs "/" name
    while ((getline line < file) > 0) {
        if (line ~ /^running [0-9]+ tests?$/ && !test) {
            results++
        } else if (line ~ /^test result: /) {
            # A failed test's output may quote the result of a program that it ran; ours comes last.
            result[results] = line
        } else if (line ~ /^test [^ ]+ \.\.\. skipped/) {
            need = substr(line, index(line, ", needs ") + 8)
            split(line, words, " ")
            if (!skips[need]++) example[need] = name " " words[2]
        } else if (line ~ /^---- .* stdout ----$/) {
            split(line, words, " ")
            test = words[2]
            is_told = 0
        } else if (test && !is_told && line ~ /^thread .* panicked at /) {
            sub(/.* panicked at /, "", line)
            getline need < file
            panics[++panic_count] = sprintf("%s %s: %s %.300s", name, test, line, need)
            is_told = 1
        }
        if (line ~ /^failures:$/) test = ""
    }
    close(file)
    before = failed
    for (line in result) {
        passed += count(result[line], "passed")
        failed += count(result[line], "failed")
        skipped += count(result[line], "skipped")
    }
    # A program without libtest, or one that has crashed, counts as one test.
    if (has_failed && failed == before) failed++
    if (!has_failed && !results && name != "workspace.doc") passed++
}

{
    if (NR == 1) print "  time   CPU  the longest programs; CPU is of the processes that each waited for"
    if (NR <= 20 || $4) printf "%4d s %4d s %s%s\n", $1, $2, $3, $4 ? "  FAILED" : ""
    read_log($3, $4)
}

END {
    for (need in skips) printf "skipped %d, such as %s, for lack of\n    %s\n", skips[need], example[need], need
    for (n = 1; n <= panic_count && n <= 10; n++) print panics[n]
    if (NR < total) printf "%d programs did not run after the failure; CARGO_FLAGS='--locked --no-fail-fast' runs all\n", total - NR
    printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped
    exit failed || NR < total
}
