"""Names the asyncio tasks of a handler, and finds out what they are doing."""
