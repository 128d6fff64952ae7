//! Loads the shared library of ONNX Runtime. This is the crate's only `unsafe` code.

use std::path::Path;
use std::sync::OnceLock;

use libloading::Library;
use millpond::{BoxError, Error, Result};
use ort::environment::Environment;
use ort::sys::{ORT_API_VERSION, OrtApi, OrtApiBase};

/// `ort` has one runtime per process, and panics if it is used without one.
static LOADED: OnceLock<Environment> = OnceLock::new();

/// Loads ONNX Runtime 1.17 or newer, once for the process. Later calls do nothing.
///
/// A name without a slash is searched like any shared library. The library runs as part of your program, so you must trust it.
///
/// # Errors
/// The file is missing, is another library, or is too old. You can then try another one.
pub fn load_runtime(path: impl AsRef<Path>) -> Result<()> {
    if LOADED.get().is_some() {
        return Ok(());
    }
    let api = open(path.as_ref()).map_err(|error| {
        let path = path.as_ref().display();
        let what = format!(
            "cannot load ONNX Runtime from {path}. Pass the path of libonnxruntime.so, 1.{ORT_API_VERSION} or newer"
        );
        Error::configuration(what).with_source(error)
    })?;
    ort::set_api(api);
    let environment = ort::init().with_telemetry(false).build();
    let environment =
        environment.map_err(|error| Error::configuration(format!("ONNX Runtime does not start: {error}")))?;
    LOADED.get_or_init(|| environment);
    Ok(())
}

pub(crate) fn environment() -> Result<&'static Environment> {
    let missing = || Error::configuration("ONNX Runtime is not loaded: call millpond_onnx::load_runtime first");
    LOADED.get().ok_or_else(missing)
}

fn open(path: &Path) -> Result<OrtApi, BoxError> {
    // SAFETY: The program trusts the library. Its C API fixes the type of `OrtGetApiBase`. Both functions return null or a static
    // table, and `GetApi` one with at least the entries of the requested version. The library is never closed, so they stay valid.
    unsafe {
        let library = std::mem::ManuallyDrop::new(Library::new(path)?);
        let base = library.get::<unsafe extern "system" fn() -> *const OrtApiBase>(b"OrtGetApiBase")?();
        let api = base.as_ref().and_then(|base| (base.GetApi)(ORT_API_VERSION).as_ref());
        Ok(api.ok_or("it is too old")?.clone())
    }
}
