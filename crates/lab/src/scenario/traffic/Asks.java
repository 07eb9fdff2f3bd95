/**
 * Asks a service by its name for ever, with a new connection each time, and says once a second how
 * that went.
 */
void main(String[] args) throws Exception {
    var url = URI.create(args[0]).toURL();
    long asked = 0;
    long failed = 0;
    while (true) {
        long end = System.nanoTime() + 1_000_000_000L;
        while (System.nanoTime() < end) {
            asked++;
            String wrong = ask(url);
            if (wrong != null) {
                failed++;
                IO.println("failed: " + wrong);
            }
            Thread.sleep(10);
        }
        IO.println("asked " + asked + " failed " + failed);
    }
}

/** What went wrong; null when nothing did. */
String ask(URL url) {
    try {
        var connection = (HttpURLConnection) url.openConnection();
        connection.setConnectTimeout(3000);
        connection.setReadTimeout(3000);
        connection.setRequestProperty("Connection", "close");
        int status = connection.getResponseCode();
        connection.getInputStream().readAllBytes();
        return status == 200 ? null : "answer " + status;
    } catch (Exception error) {
        return error.toString();
    }
}
