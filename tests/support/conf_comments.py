"""Extract the comments from a parsed corosync.conf."""

from __future__ import annotations

from parsers.corosync_conf import Comment, CorosyncConf, Section


def comments(part: CorosyncConf | Section) -> list[str]:
    """Return the comments of a file or a section, in order."""
    texts: list[str] = []
    for item in part.items:
        if isinstance(item, Comment):
            texts.append(item.text)
        elif isinstance(item, Section):
            texts += comments(item)
    return texts
