#!/bin/bash
# Stands in for the two commands of kubectl that need a real kubelet. $KUBECTL runs all others.
set -eu
case $1 in
port-forward) # POD PORTS. The test connects to the pod's process directly.
    "$KUBECTL" get "$2" >/dev/null
    exec sleep infinity
    ;;
exec) # [-i] job/JOB -c CONTAINER -- COMMAND...
    if [ "$2" = -i ]; then shift; else exec </dev/null; fi
    cd "$WORK_DIRS/${2#job/}.$4"
    exec "${@:6}"
    ;;
*) exec "$KUBECTL" "$@" ;;
esac
