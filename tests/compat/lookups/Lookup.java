import java.net.InetAddress;
import java.net.UnknownHostException;

/**
 * Prints a line for each name: the name, and its addresses, `none` or `error`.
 * For an IPv4 address, the result is its reverse name.
 */
final class Lookup {
    public static void main(String[] names) {
        for (String name : names) {
            StringBuilder line = new StringBuilder(name);
            try {
                for (InetAddress address : InetAddress.getAllByName(name)) {
                    String text = address.getHostAddress();
                    line.append(' ').append(text.equals(name) ? address.getCanonicalHostName() : text);
                }
            } catch (UnknownHostException exception) {
                // Only the message, which is that of EAI_NONAME, distinguishes NXDOMAIN from a failure.
                line.append(exception.getMessage().endsWith("not known") ? " none" : " error");
            }
            System.out.println(line);
        }
    }
}
