//! One SQL session, through the database's own client: `psql`, `mariadb` or `sqlite3`.
//!
//! As a process of the database's user, it passes peer authentication without a password, and its version always
//! fits the server's.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Take};
use tokio::process::{ChildStdin, ChildStdout, Command};

use super::error::Error;
use crate::base::program::Program;

const ANSWER_BYTES_MAX: u64 = 16 << 20;
const ERROR_BYTES_MAX: u64 = 4_096;

/// It ends at the first error, and when it is dropped.
#[derive(Debug)]
pub struct Session {
    child: Program,
    /// Printed after each answer. It is random, so that no text from the database can end one early.
    end: String,
    /// Follows each statement, and prints that.
    ending: String,
    input: ChildStdin,
    output: Take<BufReader<ChildStdout>>,
    /// The part of the answer that has arrived.
    answer: Vec<u8>,
}

impl Session {
    /// Starts `psql`, a command that has the arguments for the connection.
    ///
    /// # Errors
    /// If the program cannot be started. A failed connection shows in the first answer.
    pub fn open(mut psql: Command) -> Result<Self, Error> {
        psql.args([
            "--no-psqlrc",
            "--quiet",
            "--no-align",
            "--tuples-only",
            "--no-password",
            "--set=ON_ERROR_STOP=1",
        ]);
        Self::start(psql, |end| format!(";\n\\echo {end}\n"))
    }

    /// The same for `mariadb`. With column names, only answers that end in `\G` are of use.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_mariadb(mut mariadb: Command) -> Result<Self, Error> {
        mariadb.args(["--skip-ssl", "--skip-print-query-on-error"]);
        Self::open_mysql(mariadb)
    }

    /// The same for Oracle's `mysql`.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_mysql(mut mysql: Command) -> Result<Self, Error> {
        mysql.args(["--batch", "--raw", "--unbuffered", "--skip-reconnect", "--skip-force"]);
        Self::start(mysql, |end| format!(";\nselect '{end}' as '';\n"))
    }

    /// The same for `sqlite3`, which waits 5 s for a lock.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn open_sqlite(mut sqlite: Command) -> Result<Self, Error> {
        sqlite.args(["-batch", "-bail", "-init", "/dev/null", "-cmd", ".timeout 5000"]);
        Self::start(sqlite, |end| format!(";\n.print {end}\n"))
    }

    fn start(mut client: Command, printing: impl Fn(&str) -> String) -> Result<Self, Error> {
        let end = format!("-- end of answer {}", crate::base::random::number());
        let ending = printing(&end);
        let mut child =
            Program::start(client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
        Ok(Self { child, end, ending, input, output: BufReader::new(output).take(0), answer: Vec::new() })
    }

    /// Runs statements, and returns their rows as lines. The caller sets the deadline.
    ///
    /// # Errors
    /// The message of the server, or of a lost connection.
    pub async fn query(&mut self, sql: &str) -> Result<String, Error> {
        self.send(sql).await;
        self.answer().await
    }

    /// Lets the client end by itself, so that it cleans up. The caller sets the deadline.
    pub(crate) async fn close(self) {
        let Self { mut child, input, .. } = self;
        drop(input);
        let _ = child.wait().await;
    }

    /// Follow with [`Self::answer`].
    pub(super) async fn send(&mut self, sql: &str) {
        self.output.set_limit(ANSWER_BYTES_MAX);
        // If the client has ended, the answer says why.
        let _ = self.input.write_all(format!("{sql}{}", self.ending).as_bytes()).await;
    }

    /// May be cancelled and called again.
    pub(super) async fn answer(&mut self) -> Result<String, Error> {
        while self.output.read_until(b'\n', &mut self.answer).await.is_ok_and(|bytes| bytes > 0) {
            if let Some(rows) = self.answer.trim_ascii_end().strip_suffix(self.end.as_bytes()) {
                let rows = String::from_utf8_lossy(rows).trim().into();
                self.answer.clear();
                return Ok(rows);
            }
        }
        let mut message = Vec::new();
        if let Some(errors) = self.child.stderr.take() {
            let _ = errors.take(ERROR_BYTES_MAX).read_to_end(&mut message).await;
        }
        let message = String::from_utf8_lossy(&message);
        Err(Error::Refused(
            message.lines().next().unwrap_or("the session has ended").trim_start_matches("psql: ").into(),
        ))
    }
}
