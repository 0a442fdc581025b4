"""Writes FILE.out for each FILE of Kubernetes objects: the connections that network-config-analyzer allows.

Each line is `SOURCE DESTINATION PROTOCOL FIRST_PORT LAST_PORT`. A peer is a pod's name, or `FIRST_IP-LAST_IP`.
"""

import re
import sys

from nca.nca_cli import nca_main

PROTOCOLS = ["TCP", "UDP"]


def peer(text):
    if text.endswith("[Pod]"):
        return text.removesuffix("[Pod]").split("/")[1]
    return text if "-" in text else f"{text}-{text}"


def ranges(text):
    """Parses `All connections`, or `{protocols:TCP, UDP,dst_ports:1-5,9}`."""
    if text == "All connections":
        return [(protocol, 1, 65535) for protocol in PROTOCOLS]
    found = re.fullmatch(r"\{protocols:(all but )?([A-Z, ]+?)(?:,dst_ports:([-,\d]+))?\}", text)
    if not found:
        sys.exit(f"cannot parse the connections {text!r}")
    negated, names, ports = found.groups()
    protocols = [protocol for protocol in PROTOCOLS if (protocol in names) != bool(negated)]
    bounds = [part.split("-") for part in (ports or "1-65535").split(",")]
    return [(protocol, ends[0], ends[-1]) for protocol in protocols for ends in bounds]


for path in sys.argv[1:]:
    if nca_main(["--connectivity", "-r", path, "-o", "txt_no_fw_rules", "-f", f"{path}.txt"]) != 0:
        sys.exit(f"the analyzer rejects {path}")
    with open(f"{path}.txt") as report, open(f"{path}.out", "w") as out:
        for source, destination, text in re.findall(r"^(\S+) => (\S+) : (.*)$", report.read(), re.MULTILINE):
            for allowed in ranges(text):
                print(peer(source), peer(destination), *allowed, file=out)
