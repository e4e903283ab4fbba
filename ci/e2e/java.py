"""The JVM and the jars of Debian's packages."""

# The path is absolute because ci/server/clients.sh shadows `java` with a wrapper that starts Gamekeeper.
JAVA = "/usr/bin/java"
# Flags that save CPU time in a short-lived JVM.
QUICK_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
CURATOR_JARS = ["curator-client", "curator-framework", "curator-recipes", "guava", "zookeeper", "slf4j-nop"]


def classpath(*jars):
    return ":".join(f"/usr/share/java/{jar}.jar" for jar in jars)
