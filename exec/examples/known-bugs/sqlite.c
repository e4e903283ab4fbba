// Three processes insert rows, run checkpoints and count their rows in one SQLite database.
#include <sqlite3.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

static sqlite3 *db;

static void always(bool condition, const char *message) {
    if (condition) return;
    printf("{\"antithesis_assert\":{\"assert_type\":\"always\",\"message\":\"%s\",\"condition\":false}}\n", message);
    exit(1);
}

static int store(void *result, int columns, char **values, char **names) {
    *(long *)result = values[0] ? atol(values[0]) : 0;
    return 0;
}

// Returns the number that the statement selects, 0 if there is none, or -1 after an error.
static long execute(const char *format, ...) {
    char sql[200];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(sql, sizeof sql, format, arguments);
    va_end(arguments);
    long result = 0;
    int code = sqlite3_exec(db, sql, store, &result, NULL);
    always(code != SQLITE_CORRUPT, "the database is not corrupt");
    return code == SQLITE_OK ? result : -1;
}

int main(void) {
    // Each process has its own table.
    int table = 1;
    while (table < 3 && fork() != 0) table++;
    unsigned seed;
    if (getentropy(&seed, sizeof seed) != 0 || sqlite3_open("db", &db) != SQLITE_OK) return 1;
    srandom(seed);
    sqlite3_busy_timeout(db, 100);
    while (execute("pragma journal_mode=wal; create table if not exists t%d(v)", table) < 0) usleep(50000);

    for (long committed = 0;; usleep(random() % 100000)) {
        int choice = random() % 10;
        if (choice < 5) {
            if (execute("insert into t%d values(zeroblob(%d))", table, 1 << random() % 16) == 0) committed++;
        } else if (choice < 9) {
            execute("pragma wal_checkpoint");
        } else {
            long rows = execute("select max(rowid) from t%d", table);
            if (rows < 0) continue;
            always(rows >= committed, "no commit is lost");
            committed = rows;
        }
    }
}
