# A user of Trac opens tickets, each with an attachment.

log_in() {
    browse login -u john:summer-sun
    browse newticket
}
write() {
    token=__FORM_TOKEN=$(awk '$6 == "trac_form_token" { print $7 }' cookies)
    ticket=$(browse newticket -o /dev/null -w '%{redirect_url}' -d "$token&field_summary=$1&action=create&submit=1" | grep -oP '/ticket/\K\d+')
    echo "$1" | browse "attachment/ticket/$ticket/" -F "$token" -F action=new -F realm=ticket -F "id=$ticket" -F 'attachment=@-;filename=note.txt'
}
print_attachments() {
    for ticket in $(browse 'query?status=new&col=id&order=id&format=csv' | grep -o '^[0-9]\+'); do
        browse "raw-attachment/ticket/$ticket/note.txt"
    done
}
