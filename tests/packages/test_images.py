"""The archives of both images. tests/external/containers has the longer tests of the one on Debian."""

import base64
import http.client
import ssl

from release import DEADLINE, Case, load_image, run, wait_until


class Images(Case):
    def check(self, variant):
        tag = load_image(variant)
        ports = ["--publish=127.0.0.1::7170", "--publish=127.0.0.1::7190", "--env=HIGHWATER_SCHEMAS_LISTEN=0.0.0.0:7190"]
        broker = self.start("--read-only", "--cap-drop=ALL", *ports, "--health-interval=500ms", tag)
        wait_until("the container is healthy", lambda: broker.inspect("{{.State.Health.Status}}") == "healthy")
        wait_until("the administrator is served", lambda: broker.attempt("highwater", "topic", "create", "t").returncode == 0)
        broker.run("highwater", "produce", "t", input="first\n")
        self.assertEqual(broker.run("highwater", "consume", "t", "-e"), "first\n")
        stranger = broker.attempt("highwater", "topic", "list", "--client-config=/dev/null")
        self.assertEqual(stranger.returncode, 4, stranger)
        self.assertEqual(broker.inspect("{{.Config.User}}"), "7171:7171")
        run("docker", "cp", f"{broker.name}:/usr/share/doc/highwater/THIRD-PARTY.txt", self.directory())
        self.check_console(broker)
        has_shell = broker.attempt("sh", "-c", ":").returncode == 0
        self.assertEqual(has_shell, variant == "debian")
        run("docker", "stop", "--time=60", broker.name)
        self.assertEqual(broker.inspect("{{.State.ExitCode}}"), "0")

    def check_console(self, broker):
        """A browser on the host gets HTTPS with the broker's certificate, and has to log in."""
        admin = self.directory() / "admin"
        run("docker", "cp", f"{broker.name}:/var/lib/highwater/security/user-admin", admin)
        port = int(run("docker", "port", broker.name, "7170").split(":")[1])
        trust = ssl.create_default_context(cafile=admin / "nodes-ca.pem")

        def asks_for_a_login():
            connection = http.client.HTTPSConnection("localhost", port, context=trust, timeout=DEADLINE)
            self.addCleanup(connection.close)
            connection.request("GET", "/topics", headers={"Accept": "text/html"})
            return connection.getresponse().getheader("Location", "").startswith("/login")

        wait_until("the console asks for a login", asks_for_a_login)
        self.check_registry(broker, trust, (admin / "password").read_bytes().strip())

    def check_registry(self, broker, trust, password):
        port = int(run("docker", "port", broker.name, "7190").split(":")[1])
        for headers, status in [({}, 401), ({"Authorization": b"Basic " + base64.b64encode(b"admin:" + password)}, 200)]:
            connection = http.client.HTTPSConnection("localhost", port, context=trust, timeout=DEADLINE)
            self.addCleanup(connection.close)
            connection.request("GET", "/subjects", headers=headers)
            self.assertEqual(connection.getresponse().status, status)

    def test_on_debian(self):
        self.check("debian")

    def test_on_scratch(self):
        self.check("scratch")
