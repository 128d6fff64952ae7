import millpond as mp

app = mp.StreamingContext("word-count", directory="word-count.pond", console="127.0.0.1:4040")
lines = app.source("lines", mp.FileSource("in"))
counts = lines.flat_map(str.split).running_count("counts", key_type=str)
counts.sink("counts-out", mp.FileSink("out"))
app.run()  # until Ctrl-C
