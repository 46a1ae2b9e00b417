"""Sentence embeddings with all-MiniLM-L6-v2, on the CPU."""

from typing import Any

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from tokenizers import Padding, Tokenizer, Truncation

MODEL = "Xenova/all-MiniLM-L6-v2"


class Model:
    """Is loaded once by each executor."""

    def __init__(self) -> None:
        self._session = onnxruntime.InferenceSession(
            hf_hub_download(MODEL, "onnx/model_quantized.onnx")
        )
        tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
        tokenizer.truncation, tokenizer.padding = Truncation(128), Padding()
        self._tokenizer = tokenizer.compile()

    def embed(self, passages: list[dict[str, Any]]) -> list[dict[str, Any]]:
        """Add a vector of length 1 to each passage of a batch."""
        encoded = self._tokenizer.encode_batch([passage["text"] for passage in passages])
        ids = np.array([item.ids for item in encoded], dtype=np.int64)
        mask = np.array([item.attention_mask for item in encoded], dtype=np.int64)
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        sums = (self._session.run(None, inputs)[0] * mask[:, :, None]).sum(axis=1)
        vectors = (sums / np.linalg.norm(sums, axis=1, keepdims=True)).round(6).tolist()
        return [
            {**passage, "vector": vector} for passage, vector in zip(passages, vectors, strict=True)
        ]
