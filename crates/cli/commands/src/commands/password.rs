//! New passwords: typed on a terminal, from a file, or generated. They are never flags, which other users see in `ps`.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use dlog_cli_common::{connection, paths, text};
use dlog_env::Random;
use dlog_security::Secret;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Letters of generated passwords. None of them needs quotes in a shell or in a file.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Random letters of a generated password: 144 bits.
const GENERATED_LETTERS: usize = 24;

/// Where a new password comes from. Without options, the user types it.
#[derive(Args, Debug)]
pub struct PasswordArgs {
    /// Read the password from this file; - is standard input. A line break at its end does not count.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    password_file: Option<PathBuf>,
    /// Generate a password, and print it.
    #[arg(long, conflicts_with = "password_file")]
    generate: bool,
}

/// A new password.
pub struct NewPassword {
    /// The password.
    pub secret: Secret,
    /// The same as text, if the user does not know it yet.
    pub generated: Option<String>,
}

impl PasswordArgs {
    /// Gets the password.
    ///
    /// # Errors
    /// When it cannot be read, or the user typed two different ones.
    pub async fn password(&self, user: &str) -> Result<NewPassword> {
        if self.generate {
            let generated = generate(&Random::System);
            return Ok(NewPassword {
                secret: Secret::from(&*generated),
                generated: Some(generated),
            });
        }
        let typed = match &self.password_file {
            Some(path) => from_file(path)?,
            None => from_terminal(user).await?,
        };
        Ok(NewPassword {
            secret: Secret::from(&*typed),
            generated: None,
        })
    }
}

/// A random password.
pub fn generate(random: &Random) -> String {
    let bytes = random.bytes::<GENERATED_LETTERS>();
    let letters = bytes.iter().map(|byte| LETTERS[usize::from(byte % 64)]);
    letters.map(char::from).collect()
}

fn from_file(path: &PathBuf) -> Result<String> {
    let mut bytes = Vec::new();
    if path.as_os_str() == "-" {
        io::stdin().read_to_end(&mut bytes)?;
    } else {
        bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    }
    let text = text::decode(bytes).map_err(anyhow::Error::msg)?;
    let password = text.strip_suffix('\n').unwrap_or(&text);
    Ok(password.strip_suffix('\r').unwrap_or(password).to_owned())
}

async fn from_terminal(user: &str) -> Result<String> {
    ensure!(
        io::stdin().is_terminal(),
        "there is no terminal to type the password on: use --password-file FILE, --password-file - for standard input, or --generate"
    );
    let _hidden = Hidden::new()?;
    // The terminal must show letters again, also after Ctrl-C.
    let typed = tokio::select! {
        typed = tokio::task::spawn_blocking({
            let user = user.to_owned();
            move || ask_twice(&user)
        }) => typed??,
        () = connection::stop_signal() => bail!("interrupted: nothing was changed"),
    };
    Ok(typed)
}

fn ask_twice(user: &str) -> Result<String> {
    let ask = |prompt: &str| -> Result<String> {
        eprint!("{prompt}: ");
        io::stderr().flush()?;
        let mut line = String::new();
        io::stdin().lock().read_line(&mut line)?;
        // The line break that the user typed was not shown either.
        eprintln!();
        Ok(line.trim_end_matches(['\r', '\n']).to_owned())
    };
    let typed = ask(&format!("New password of {user}"))?;
    ensure!(
        typed == ask("Repeat the password")?,
        "the passwords do not match: nothing was changed"
    );
    Ok(typed)
}

/// A terminal that does not show what is typed, until this is dropped.
struct Hidden(Termios);

impl Hidden {
    fn new() -> Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut hidden = before.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Flush, &hidden)?;
        Ok(Self(before))
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        // Ignore the error: the terminal may be gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
