"""The part of curl that the pages use, for machines without it: `make test` needs only the build tools and Python."""

import argparse
import ssl
import sys
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

parser = argparse.ArgumentParser()
parser.add_argument("url")
parser.add_argument("-d")
parser.add_argument("-H", action="append", default=[])
parser.add_argument("--cacert")
# Any error status fails, and test_manual.py does the retries.
parser.add_argument("-f", action="store_true")
parser.add_argument("-s", action="store_true")
parser.add_argument("--retry")
parser.add_argument("--retry-delay")
args = parser.parse_args()

url = args.url if "://" in args.url else f"http://{args.url}"
request = Request(url, args.d and args.d.encode(), dict(header.split(": ", 1) for header in args.H))
opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=args.cacert)))
with opener.open(request) as response:
    sys.stdout.buffer.write(response.read())
