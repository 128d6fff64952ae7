"""An async service that pushes its own events, and answers from the live state."""

import asyncio

import millpond as mp


async def main() -> None:
    app = mp.StreamingContext("visits", directory="visits.pond", batch_interval=0.1)
    visits = mp.Channel[str]()
    counts = app.source("visits", visits).running_count("counts").served()

    async with app.start() as running:
        await asyncio.gather(*(visits.push(page) for page in ["home", "cart", "home"]))
        async for _batch in running.batches():
            if (home := await running.state(counts).get_async("home") or 0) >= 2:
                print(f"home: {home}")
                break


asyncio.run(main())
