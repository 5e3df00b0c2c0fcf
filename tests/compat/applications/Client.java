import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;

/** Requests a URL for each empty line of input, and prints the response body or the error. */
class Client {
    public static void main(String[] args) throws IOException, InterruptedException {
        var client = HttpClient.newHttpClient();
        var request = HttpRequest.newBuilder(URI.create(args[0])).timeout(Duration.ofMinutes(1)).build();
        while (System.in.read() != -1) {
            try {
                System.out.println(client.send(request, BodyHandlers.ofString()).body());
            } catch (IOException error) {
                System.out.println(error);
            }
        }
    }
}
