"""Emulate `qemu-img info --output=json FILE` of QEMU 10. The snapshots of a qcow2 file are hidden copies."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

_FEATURES = {
    "compat": "1.1",
    "compression-type": "zlib",
    "lazy-refcounts": False,
    "refcount-bits": 16,
    "corrupt": False,
    "extended-l2": False,
}


def _snapshot(number: int, copy: Path) -> dict[str, object]:
    seconds, nanoseconds = divmod(copy.stat().st_mtime_ns, 10**9)
    return {
        "icount": 0,
        "vm-clock-nsec": 0,
        "name": copy.name.rpartition("@")[2],
        "date-sec": seconds,
        "date-nsec": nanoseconds,
        "vm-clock-sec": 0,
        "id": str(number),
        "vm-state-size": 0,
    }


def _layer(file: Path, image_format: str, features: dict[str, object]) -> dict[str, object]:
    """Return the description of the image, or of the file that contains it."""
    return {
        "virtual-size": file.stat().st_size,
        "filename": str(file),
        **({"cluster-size": 65536} if image_format == "qcow2" else {}),
        "format": image_format,
        "actual-size": file.stat().st_blocks * 512,
        "format-specific": {"type": image_format, "data": features},
        "dirty-flag": False,
    }


def main(argv: list[str]) -> int:
    """Describe an image. The snapshots are listed oldest first, and their key is missing if there are none."""
    if argv[:1] != ["info"] or "--output=json" not in argv:
        print("qemu-img: only info --output=json is emulated", file=sys.stderr)
        return 1
    file = Path(argv[-1])
    if not file.is_file():
        print(f"qemu-img: Could not open '{file}': Could not open '{file}': No such file or directory", file=sys.stderr)
        return 1
    info: dict[str, object] = {"children": [{"name": "file", "info": {"children": [], **_layer(file, "file", {})}}]}
    if copies := sorted(file.parent.glob(f".{file.name}@*"), key=lambda path: path.stat().st_mtime_ns):
        info["snapshots"] = [_snapshot(number, copy) for number, copy in enumerate(copies, 1)]
    text = json.dumps(info | _layer(file, "qcow2", _FEATURES), indent=4)
    # QEMU closes an empty list or object on a new line.
    print(re.sub(r"(?m)^( *)(.*[\[{])([\]}],?)$", r"\1\2\n\1\3", text))
    return 0
