"""The process of a bridge. Its argument is the number of its socket."""

import sys

from rota.workers.hosted.bridge import live

sys.exit(live(int(sys.argv[1])))
