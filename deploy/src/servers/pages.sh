# Fetches pages as a visitor does. All requests go to the server at $ADDRESS, whatever their name. The caller runs one of these functions.

fetch() {
    curl --disable --silent --insecure --globoff --noproxy '*' --proto-redir =http,https --max-time 10 --connect-to "::$ADDRESS:" "$@" 2> /dev/null || true
}

# Usage: statuses URL…. Prints one line for each.
statuses() {
    for url; do
        fetch --output /dev/null --write-out '%{http_code}' --url "$url"
        echo
    done
}

# Usage: page URL. Follows redirects. Prints the page, and then a line with its status, its URL and its type.
page() {
    fetch --location --max-redirs 5 --cookie '' --header 'Accept: text/html, */*' \
        --write-out '\n%{http_code} %{url_effective} %{content_type}' --url "$1" | tail -c 1048576
}

# Usage: distrust URL. Prints why curl would refuse its certificate, if it would.
distrust() {
    curl --disable --silent --show-error --head --globoff --noproxy '*' --max-time 10 --connect-to "::$ADDRESS:" --url "$1" 2>&1 > /dev/null |
        sed -n 's/^curl: (60) //p'
}

# Usage: wrong_certificates NAME…. Prints each for which the server shows an expired certificate, or that of another name.
wrong_certificates() {
    for name; do
        shown=$(timeout 10 openssl s_client -connect "$ADDRESS:443" -servername "$name" < /dev/null 2> /dev/null)
        # Given both options, openssl answers only one.
        if { echo "$shown" | openssl x509 -noout -checkhost "$name"; echo "$shown" | openssl x509 -noout -checkend 0; } 2> /dev/null |
            grep -Eq 'does NOT match|will expire'; then
            printf '%s\n' "$name"
        fi
    done
}
