# Looks for what a site needs on a server. The caller runs one of these functions.

# Prints the checksum, mode and path of each argument that is a file with content.
find_files() {
    for file; do
        if [ -s "$file" ]; then
            printf '%s %s %s\n' "$(sha256sum < "$file" | cut -d ' ' -f 1)" "$(stat -Lc %a "$file")" "$file"
        fi
    done
}

missing_programs() {
    for program; do
        command -v "$program" > /dev/null || echo "$program"
    done
}
