# On top of deploy/databases/compose.yaml. Each primary holds a lock that all nodes share for as long
# as it lives, and notes for how many milliseconds it found the lock taken.
services:
  primary:
    ports: ["${PORT}:${PORT}"]
    volumes: ["${WITNESS}:/witness"]
    entrypoint:
      - sh
      - -ec
      - |
        # The one that verifies a backup has none of the node's directories.
        mkdir -p /witness
        exec 9>/witness/lock
        began=$$(date +%s%3N)
        if flock -n 9; then echo 0; else flock 9; echo $$(($$(date +%s%3N) - began + 1)); fi >>/witness/overlaps
        exec sh /database.sh primary
