#!/bin/sh
# `stead unprotect` has left this in the place of stead, for the jobs that call `stead if-holder`. Delete it when none does any more.
is_holder=@IS_HOLDER@
if [ "${1-}" != if-holder ]; then
    echo "stead was removed from this server. Only \`stead if-holder\` still works." >&2
    exit 127
fi
while [ $# -gt 0 ] && [ "$1" != -- ]; do shift; done
if [ $# -lt 2 ]; then
    echo 'stead: name a command after --' >&2
    exit 2
fi
shift
if [ "$is_holder" = yes ]; then exec "$@"; fi
