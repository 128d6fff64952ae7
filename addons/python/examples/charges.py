"""Looks up the risk of a payment, and charges its card after the commit."""

import asyncio

import millpond as mp


async def score(card: str) -> int:
    await asyncio.sleep(0.01)  # Ask your risk service here.
    return len(card)


async def charge(call: mp.Call[str, int]) -> str:
    await asyncio.sleep(0.01)  # Send call.id to your bank as the idempotency key.
    return f"charged {call.request} cents"


async def main() -> None:
    app = mp.StreamingContext("charges", directory="charges.pond", batch_interval=0.1)
    payments, feed = mp.Channel[tuple[str, int]](), mp.Feed[tuple[mp.Call[str, int], str]]()
    scored = app.source("payments", payments).map_async("risk", lambda payment: payment[0], score, mp.Calls(retry_for=20))
    accepted = scored.filter(lambda pair: not isinstance(pair[1], mp.CallFailed) and pair[1] < 80).map(lambda pair: pair[0])
    spent = accepted.reduce_state("spent", mp.sum).served()
    accepted.call_after_commit("charge", charge).publish(feed)

    outcomes = feed.subscribe()
    async with await app.start_async() as running:
        await payments.push(("ada", 1250))
        await running.processed()
        print("spent:", await running.state(spent).get_async("ada"))
        call, answer = await anext(outcomes)
        print(call.key, answer)


if __name__ == "__main__":
    asyncio.run(main())
