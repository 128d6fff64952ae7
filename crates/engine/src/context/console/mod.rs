//! The console of a running context: starts its server, and gives it what the engine knows.

mod heard;
mod stages;
mod watched;

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use millpond_console::{Access, Console, Request, Response, Server};

use self::heard::Heard;
use self::watched::Watched;
use super::builder::Builder;
use super::running::RunningContext;
use crate::graph::parts::GraphParts;
use crate::protocol::settings::Settings;
use crate::storage::directory::CONSOLE;
use millpond_connector::error::{Error, Result};

/// Sets the address for programs that do not call `Builder::console`.
const ADDRESS_VARIABLE: &str = "MILLPOND_CONSOLE";
const TOKEN_VARIABLE: &str = "MILLPOND_CONSOLE_TOKEN";

/// A page that the program adds.
type Mount = Arc<dyn Fn(&Request) -> Response + Send + Sync>;

/// The builder's settings for the console.
#[derive(Clone, Default)]
pub(crate) struct ConsoleSettings {
    pub(crate) address: Option<String>,
    pub(crate) access: Access,
    pub(crate) token: Option<String>,
    pub(crate) mounts: Vec<(String, Mount)>,
    /// Titles and paths.
    links: Vec<(String, String)>,
    /// A task of a cluster has no server of its own.
    is_of_task: bool,
}

impl fmt::Debug for ConsoleSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleSettings").field("address", &self.address).finish_non_exhaustive()
    }
}

impl ConsoleSettings {
    /// Returns the settings for a task of a cluster.
    pub(crate) fn of_task(&self) -> Self {
        // The page of the cluster has the links.
        ConsoleSettings { is_of_task: true, links: Vec::new(), ..self.clone() }
    }

    /// Creates the console, and starts its server if the program or the environment sets an address. The server ends
    /// with the context.
    ///
    /// # Errors
    /// Fails if the program's address cannot be used. One from the environment must not keep a service from starting.
    pub(crate) fn serve(self, running: &RunningContext, parts: &GraphParts, settings: &Settings) -> Result<()> {
        let heard = Heard::new(running.clock.clone());
        running.listen(heard.clone())?;
        let watched = Watched::new(running, stages::stages(parts), settings, heard);
        let console = self.console(|access| Console::new(Arc::new(watched), access));
        if let Some(server) = self.listen(running.console.get_or_init(|| console).clone(), settings)? {
            running.status.update(|shown| shown.console_address = Some(server.address()));
            running.status.keep_until_stopped(Box::new(server));
        }
        Ok(())
    }

    /// Returns the token of the environment, or that of the program. An empty variable does not replace the program's token,
    /// and does not count as unset either: it was meant to protect the console.
    fn token(&self) -> Option<String> {
        match std::env::var_os(TOKEN_VARIABLE).map(|token| token.to_string_lossy().into_owned()) {
            Some(token) if token.trim().is_empty() && self.token.is_some() => self.token.clone(),
            variable => variable.or_else(|| self.token.clone()),
        }
    }

    /// Creates a console with the program's rules of access and its pages.
    pub(crate) fn console(&self, new: impl FnOnce(Access) -> Console) -> Console {
        let mut console = new(self.token().into_iter().fold(self.access.clone(), Access::token));
        for (path, handler) in self.mounts.clone() {
            console.mount(&path, move |request| handler(request));
        }
        self.links.iter().for_each(|(title, path)| console.link(title, path));
        console
    }

    /// Starts a server if the program or the environment sets an address.
    pub(crate) fn listen(&self, console: Console, settings: &Settings) -> Result<Option<Server>> {
        if !self.is_of_task
            && self.token.is_some()
            && std::env::var(TOKEN_VARIABLE).is_ok_and(|token| token.trim().is_empty())
        {
            tracing::warn!("{TOKEN_VARIABLE} is empty, so the console needs the token of console_token");
        }
        match (&self.address, std::env::var(ADDRESS_VARIABLE)) {
            _ if self.is_of_task => Ok(None),
            (Some(address), _) => serve(address, console, settings).map(Some),
            (None, Ok(address)) => serve(&address, console, settings).map(Some).or_else(|error| {
                tracing::warn!(%error, "{ADDRESS_VARIABLE} is set, but there is no console");
                Ok(None)
            }),
            (None, Err(_)) => Ok(None),
        }
    }
}

fn serve(address: &str, console: Console, settings: &Settings) -> Result<Server> {
    let failed =
        |error| Error::configuration(format!("the console cannot use the address `{address}`")).with_source(error);
    let parsed = address.to_socket_addrs().map_err(failed)?.next();
    let parsed = parsed.ok_or_else(|| Error::configuration(format!("`{address}` has no address for the console")))?;
    let server = console.serve(parsed).map_err(failed)?;
    let address: SocketAddr = server.address();
    tracing::info!("the console is at http://{address}/");
    if let Some(directory) = &settings.directory
        && let Err(error) = std::fs::write(directory.join(CONSOLE), address.to_string())
    {
        tracing::debug!(%error, "`millpond top` will not find the console by the directory");
    }
    Ok(server)
}

impl Builder {
    /// Adds a link to the console's header. `path` is that of a [mounted](Builder::console_mount) page.
    ///
    /// ```
    /// # use millpond::{StreamingContext, console::Response};
    /// let builder = StreamingContext::builder("word-count")
    ///     .console_mount("/about", |_| Response::page("<header><h1>Counts words</h1></header>", ""))
    ///     .console_link("About", "/about");
    /// ```
    pub fn console_link(mut self, title: &str, path: &str) -> Self {
        self.console.links.push((title.to_owned(), path.to_owned()));
        self
    }
}

impl RunningContext {
    pub(crate) fn console_address(&self) -> Option<SocketAddr> {
        self.status.read().console_address
    }

    pub(crate) fn console(&self) -> Console {
        self.console.get().expect("every context with threads of its own has a console").clone()
    }
}
