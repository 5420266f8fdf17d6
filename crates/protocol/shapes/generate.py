"""Writes src/shape/shapes.txt from the message schemas of a kafka-clients jar.

    python3 crates/protocol/shapes/generate.py path/to/kafka-clients-X.jar > crates/protocol/src/shape/shapes.txt

One message per line: api key, name (it ends in Request or Response), first flexible version (or x), fields. A field is
`Name:type@versions`, with `?versions` where it may be null and `#tag@versions` where it is tagged;
the fields of a struct follow in braces. Versions are `a-b`, or `a-` without an end.
"""

import json
import re
import sys
import zipfile
from typing import Any

TYPES = {
    "bool": "f1", "int8": "f1", "int16": "f2", "uint16": "f2", "int32": "f4", "uint32": "f4",
    "int64": "f8", "float64": "f8", "uuid": "f16", "string": "string", "bytes": "bytes", "records": "records",
}


def versions(text: str | None) -> str | None:
    if text is None or text == "none":
        return None
    if text.endswith("+"):
        return text[:-1] + "-"
    return text if "-" in text else f"{text}-{text}"


def field(f: dict[str, Any], common: dict[str, Any]) -> str:
    kind, array = f["type"], ""
    while kind.startswith("[]"):
        kind, array = kind[2:], array + "[]"
    out = f"{f['name']}:{array}{TYPES.get(kind, 'struct')}@{versions(f['versions'])}"
    if nullable := versions(f.get("nullableVersions")):
        out += "?" + nullable
    if "tag" in f:
        out += f"#{f['tag']}@{versions(f['taggedVersions'])}"
    if kind not in TYPES:
        out += " { " + fields(f.get("fields") or common[kind], common) + " }"
    return out


def fields(list_: list[dict[str, Any]], common: dict[str, Any]) -> str:
    return " ".join(field(f, common) for f in list_ if versions(f["versions"]))


def main() -> None:
    lines = []
    with zipfile.ZipFile(sys.argv[1]) as jar:
        for name in jar.namelist():
            if not re.fullmatch(r"common/message/\w+\.json", name):
                continue
            message = json.loads(re.sub(r"^\s*//.*$", "", jar.read(name).decode(), flags=re.M))
            if versions(message["validVersions"]) is None or message["type"] not in ("request", "response"):
                continue
            flexible = versions(message["flexibleVersions"])
            first = flexible.split("-")[0] if flexible else "x"
            common = {s["name"]: s["fields"] for s in message.get("commonStructs", [])}
            key = message["apiKey"]
            lines.append((key, f"{key} {message['name']} {first} {fields(message['fields'], common)}".rstrip()))
    for _, line in sorted(lines):
        print(line)


main()
