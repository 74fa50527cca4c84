"""The entry point of a bridge's process. Its argument is the file descriptor of its socket."""

import sys

from rota.workers.hosted.bridge import live

sys.exit(live(int(sys.argv[1])))
