# A user of Roundcube saves drafts, each with an attachment.

value_of() { grep -oP "\"$1\":\"\K[^\"]+" | sed -n 1p; }
log_in() {
    token=$(browse '' | value_of request_token)
    browse '?_task=login' -L -d "_token=$token&_action=login&_user=john&_pass=summer-sun" | value_of task | grep -x mail
}
write() {
    page=$(browse '?_task=mail&_action=compose' -L)
    draft=$(value_of compose_id <<< "$page")
    token=$(value_of request_token <<< "$page")
    echo "$1" | browse "?_task=mail&_action=upload&_remote=1&_id=$draft&_uploadid=1" -H "X-Roundcube-Request: $token" \
        -F '_attachments[]=@-;filename=note.txt;type=application/octet-stream' | grep add2attachment_list
    browse '?_task=mail&_framed=1' -d "_token=$token&_action=send&_id=$draft&_from=1&_to=john@example.org&_draft=1&_subject=$1&_message=text" |
        grep set_draft_id
}
print_attachments() {
    for number in $(browse '?_task=mail&_action=list&_mbox=Drafts&_remote=1&_refresh=1' | grep -oP 'add_message_row\(\K\d+' | sort -n); do
        browse "?_task=mail&_action=viewsource&_mbox=Drafts&_uid=$number" | tr -d '\r' |
            sed -n '/filename=note.txt/,$p' | sed '1,/^$/d; /^--/d' | base64 -d
    done
}
