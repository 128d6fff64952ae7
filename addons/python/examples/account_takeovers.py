"""Finds three failed logins and then a success within five minutes. It reads `logins.csv`, and needs a wheel with SQL."""

from dataclasses import dataclass
from datetime import datetime

import millpond as mp

QUERY = """
select * from logins match_recognize (
    partition by account order by tried
    measures count(F.*) as failures, S.tried as entered
    pattern (F{3,} S) within interval '5' minute
    define F as not is_accepted, S as is_accepted)
"""


@dataclass
class Login:
    account: str
    tried: datetime
    is_accepted: bool


app = mp.StreamingContext("takeovers", directory="takeovers.pond")
logins = app.source("logins", mp.FileSource("logins.csv", format="csv"), Login)
timed = logins.event_time("login-time", lambda login: login.tried, out_of_orderness=60)
for found in app.run_to_end(app.sql("takeovers", QUERY, logins=timed)):
    print(f"{found['account']} was entered at {found['entered']:%H:%M} after {found['failures']} failures")
