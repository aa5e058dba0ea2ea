"""The section of changes, and the scanner that it runs on each node.

Except for ``section.py``, these modules run on the node, so they use only the standard library.
"""
