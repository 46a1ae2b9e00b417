# Fetches documents from a web server, embeds their passages with a small model, and writes Parquet.
# The first run installs the packages and downloads the model (23 MB) from Hugging Face.
#   flowctl run recipes/embeddings
#   flowctl run recipes/embeddings --input site.addresses='"http://localhost:8000/index.txt"'
version: 1
network: embeddings
processors:
  site:
    source: {path: ., module: documents}
    sockets: {addresses: {stream: true}}
  fetch:
    # These calls mostly wait for the server, so they share one process.
    source: {path: ., module: documents}
    concurrency: 100
    calls_per_executor: 100
    timeout: 1m
    retry: 3
    sockets: {passages: {stream: true}}
  model:
    source: {path: ., module: "embedding:Model"}
    requirements: [huggingface-hub, numpy, onnxruntime, "tokenizers>=1,<2"]
    sockets:
      embed: {batch: {size: 32, wait: 50ms}}
  table:
    # The tables between these sockets travel by reference, as Arrow files.
    source: {path: ., module: parquet_file}
    requirements: [pyarrow]
    env: {PARQUET_FILE: /tmp/flowctl-embeddings.parquet}
    sockets: {of_document: of_document, write: write}
plugs:
  - site.addresses -> fetch.passages
  - fetch.passages -> model.embed
  - {from: model.embed, to: table.of_document, gather: fetch.passages, on_failure: wait}
  - {from: table.of_document, to: table.write, gather: site.addresses, on_failure: wait}
