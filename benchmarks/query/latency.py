async def measure(changes): return {}
