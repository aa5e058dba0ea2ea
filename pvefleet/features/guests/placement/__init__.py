"""Can a guest start on a node, migrate there, or be replicated there?"""
