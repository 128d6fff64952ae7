"""Writes the networks of the tests into a directory, with the probabilities that scikit-learn computes for its digits."""

import pathlib
import sys
import warnings

import numpy as np
from onnx import numpy_helper, parser
from sklearn.datasets import load_digits
from sklearn.neural_network import MLPClassifier

directory = pathlib.Path(sys.argv[1])
directory.mkdir(exist_ok=True)


def write(name, signature, body, **weights):
    model = parser.parse_model(f'<ir_version: 8, opset_import: ["" : 17]> {name} {signature} {{ {body} }}')
    model.graph.initializer.extend(numpy_helper.from_array(value.astype(np.float32), key) for key, value in weights.items())
    (directory / f"{name}.onnx").write_bytes(model.SerializeToString())


x, y = load_digits(return_X_y=True)
with warnings.catch_warnings(action="ignore"):
    trained = MLPClassifier([16], max_iter=20, learning_rate_init=0.01, random_state=0).fit(x, y)
np.savetxt(directory / "digits.txt", np.c_[x, trained.predict_proba(x)], "%.10g")
layers = "f = Flatten(x) h = Gemm(f, v, a) r = Relu(h) o = Gemm(r, w, b) y = Softmax(o) label = ArgMax<axis = 1>(y)"
weights = dict(zip("vwab", trained.coefs_ + trained.intercepts_))
write("digits", "(float[N, 64] x) => (int64[N, 1] label, float[N, 10] y)", layers, **weights)
write("one_image", "(float[1, 8, 8] x) => (float[1, 10] y)", layers, **weights)
write("twice", "(float[N, 1] x) => (float[N, 1] y)", "y = Add(x, x)")
write("negated", "(float[N, 1] x) => (float[N, 1] y)", "y = Neg(x)")
write("two_inputs", "(float[N, 1] x, float[N, 1] z) => (float[N, 1] y)", "y = Add(x, z)")
write("any_length", "(float[N, M] x) => (float[N, M] y)", "y = Neg(x)")
write("total", "(float[N, 1] x) => (float[1, 1] y)", "y = ReduceSum(x)")
